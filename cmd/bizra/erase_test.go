package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// agedDays is enough for a voter that keeps two days to prune the first.
const agedDays = 5

// agingVoter is a voter at which an agent makes calls before and after the first day is pruned. Each attachment has
// the name of its call's order.
type agingVoter struct {
	*nodetest.Node
	t       *testing.T
	region  *client.Client
	agent   *fsmtest.Sender
	archive string
	key     string
}

func startAgingVoter(t *testing.T, daysAgo int, archive string, changes ...func(*federation.Document)) *agingVoter {
	check.E2E(t)
	useEmptyHome(t)

	options := nodetest.Options{DaysAgo: daysAgo, Configure: nodetest.WithRetention(2, archive)}
	changes = append([]func(*federation.Document){fsmtest.ShortHistory, fsmtest.Lenient}, changes...)
	voter, err := nodetest.StartWith(t.Context(), options, changes...)
	check.NoError(t, err)
	t.Cleanup(func() { _ = voter.Stop() })
	t.Setenv("BIZRA_NODE", voter.URL)

	v := &agingVoter{Node: voter, t: t, agent: voter.Agent(), archive: archive}
	v.region = check.Must(client.New(client.Config{URLs: []string{voter.URL}}))
	t.Cleanup(v.region.Close)
	v.key = filepath.Join(t.TempDir(), "operator.key")
	check.NoError(t, keyfile.Save(voter.Operator, v.key))
	return v
}

// ageAndPrune lets the days pass until today.
func (v *agingVoter) ageAndPrune() {
	for _, sessions := range [agedDays]int{256, 1, 1, 1, 1} {
		_, err := v.PassDay(v.t.Context(), sessions)
		check.NoError(v.t, err)
		if v.archive != retention.NoArchive {
			v.mustRun(root.ExitOK, "ledger", "backup", "--out", v.archive)
		}
	}

	if status := check.Must(v.region.Status(v.t.Context())); status.Ledger.First == 0 {
		v.t.Fatalf("the voter has not pruned: %+v", status.Retention)
	}
}

func (v *agingVoter) mustRun(wantCode int, args ...string) (stdout, stderr string) {
	v.t.Helper()
	var out, notes strings.Builder
	if code := run(v.t.Context(), args, strings.NewReader(""), &out, &notes); code != wantCode {
		v.t.Errorf("bizra %v exits with %d, want %d:\n%s%s", args, code, wantCode, &out, &notes)
	}
	return out.String(), notes.String()
}

func (v *agingVoter) mustErase(wantCode int, args ...string) (stdout, stderr string) {
	v.t.Helper()
	return v.mustRun(wantCode, slices.Concat([]string{"ledger", "erase", "--yes", "--operator-key", v.key}, args)...)
}

// submit signs a proof. It replaces each attachment among the values of data and data.meta with its digest.
func (v *agingVoter) submit(sender *fsmtest.Sender, name string, data map[string]any, head string) *outcome.Receipt {
	v.t.Helper()
	var attachments []attachment.Attachment
	meta, _ := data["meta"].(map[string]any)
	for _, fields := range []map[string]any{data, meta} {
		for name, value := range fields {
			if attached, ok := value.(attachment.Attachment); ok {
				attachments = append(attachments, attached)
				fields[name] = check.Must(attached.Digest()).Fields()
			}
		}
	}

	sender.NowMillis = v.Clock.Wall().UnixMilli()
	proof := attachment.Join(sender.Sign(name, data, head).Canonical(), attachments)
	receipt, err := v.region.Submit(v.t.Context(), proof)
	check.NoError(v.t, err)
	if receipt.Index == nil {
		v.t.Fatalf("%s made no entry: %v", name, receipt.Err())
	}
	return receipt
}

func inputOf(order, session string) attachment.Attachment {
	return attachment.Attachment{Salt: fsmtest.Key(session).Seed(), Text: fmt.Sprintf(`{"order":%q}`, order)}
}

// call makes a call in a new session. more has names and values of further fields.
func (v *agingVoter) call(session, order string, more ...any) *outcome.Receipt {
	v.t.Helper()
	opened := v.submit(v.agent, action.SessionOpen, map[string]any{"region": "a", "session": session}, "")
	fields := append([]any{"input", inputOf(order, session)}, more...)
	return v.submit(v.agent, action.SessionTransition, fsmtest.Transition(session, "computing", fields...), opened.Head)
}

// refund is [agingVoter.call] for a call that requires approval.
func (v *agingVoter) refund(session, order string, more ...any) *outcome.Receipt {
	v.t.Helper()
	pays := effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote}
	receipt := v.call(session, order, append(more, "tool", "refund", "effects", []any{pays.Fields()})...)
	if receipt.Verdict != outcome.Held {
		v.t.Fatalf("the refund is %s, want it held", receipt.Verdict)
	}
	return receipt
}

// archiveHas runs a backup, and reports whether a text is in its attachments.
func (v *agingVoter) archiveHas(text string) bool {
	v.t.Helper()
	out := v.archive
	if out == retention.NoArchive {
		out = filepath.Join(v.t.TempDir(), "backup")
	}
	v.mustRun(root.ExitOK, "ledger", "backup", "--out", out)
	files := check.Must(filepath.Glob(filepath.Join(out, "attachments", "*")))
	return slices.ContainsFunc(files, func(path string) bool {
		return bytes.Contains(check.Must(os.ReadFile(path)), []byte(text))
	})
}

func TestErase_FindsPrunedCalls(t *testing.T) {
	v := startAgingVoter(t, agedDays, filepath.Join(t.TempDir(), "archive"))
	inConversation := func(name string) map[string]any {
		return map[string]any{"conversation": attachment.Attachment{Text: fmt.Sprintf(`{"name":%q}`, name)}}
	}

	v.refund("tried-a", "order-a")
	request := attachment.Attachment{Text: `{"tool":"refund","args":{"order":"order-a"}}`}
	asked := v.refund("asked-a", "order-a", "request", request)
	operator := &fsmtest.Sender{Key: v.Operator, AgentID: outcome.OperatorID(v.Operator.Public()), AgentType: "SAT"}
	operator.Follow(v.Document)
	v.submit(operator, action.ApprovalEnd, map[string]any{
		"region": "a", "agent_id": v.agent.AgentID, "call": fmt.Sprintf("%x", request.Sum()),
		"reason": attachment.Attachment{Text: "order-a is paid"},
	}, "")

	for _, name := range []string{"b", "c", "d"} {
		v.refund("tried-"+name, "order-"+name)
	}
	v.refund("again-b", "order-b")
	v.refund("forger", "order-f", "request", check.Must(new(inputOf("order-b", "again-b")).Digest()).Fields())
	v.refund("again-c", "order-c")
	v.call("talk-e", "order-e", "meta", inConversation("order-e"))
	v.call("talk-kept", "order-kept", "meta", inConversation("other"))
	v.ageAndPrune()
	v.refund("today-d", "order-d")

	// Without the archive, the copies can't be found, and a later run would have nothing to compare them with.
	check.NoError(t, os.Rename(v.archive, v.archive+".unmounted"))
	if out, notes := v.mustErase(root.ExitFailure, "--session", "today-d"); out != "" || !strings.Contains(notes, "archive") {
		t.Errorf("without the archive, erase prints %q and %q, want only an error about it", out, notes)
	}
	check.NoError(t, os.Rename(v.archive+".unmounted", v.archive))

	for _, c := range []struct {
		order string
		args  []string
	}{
		{"order-a", []string{"--call", fmt.Sprint(*asked.Index)}},
		{"order-b", []string{fmt.Sprintf("%x", new(inputOf("order-b", "again-b")).Sum())}},
		{"order-e", []string{"--session", "order-e"}},
		{"order-c", []string{"--session", "again-c"}},
		{"order-d", []string{"--session", "today-d"}},
		{"order-kept", []string{"--agent", v.agent.AgentID}},
	} {
		if !v.archiveHas(c.order) {
			t.Fatalf("the archive lacks %s before its erasure", c.order)
		}
		v.mustErase(root.ExitOK, c.args...)
		if v.archiveHas(c.order) {
			t.Errorf("after erasing %v, the archive still has %s", c.args, c.order)
		}
	}
}

func TestErase_ReportsCallsPrunedWithoutArchive(t *testing.T) {
	v := startAgingVoter(t, agedDays, retention.NoArchive)
	old := v.refund("tried", "order-a")
	v.ageAndPrune()
	v.refund("again", "order-a")
	v.call("plain", "order-b")
	v.call("talk", "order-c", "meta", map[string]any{"cli_session": "ticket-7"})

	if out, _ := v.mustErase(root.ExitFailure, "--call", fmt.Sprint(*old.Index)); out != "" {
		t.Errorf("for a call that is gone, erase prints %q, want no order", out)
	}
	v.mustErase(root.ExitOK, "--session", "plain")

	for _, args := range [][]string{{"--session", "again"}, {"--session", "ticket-7"}, {"--agent", "agent-2"}} {
		var shown struct {
			Index      int64  `json:"index"`
			Incomplete string `json:"incomplete"`
		}
		out, _ := v.mustErase(root.ExitFailure, append(args, "--json")...)
		check.NoError(t, json.Unmarshal([]byte(out), &shown))
		if shown.Index == 0 || !strings.Contains(shown.Incomplete, "no archive") {
			t.Errorf("erase %v prints %+v, want the order's entry, and why it is incomplete", args, shown)
		}
	}
}

// onPreview is a standard error that calls a function when it gets the preview of an erasure.
type onPreview func()

func (do onPreview) Write(text []byte) (int, error) {
	if bytes.Contains(text, []byte("This permanently erases")) {
		do()
	}
	return len(text), nil
}

func TestErase_CoversDecisionDuringPreview(t *testing.T) {
	check.E2E(t)
	useEmptyHome(t)
	t.Chdir(t.TempDir())

	voter, err := nodetest.Start(t.Context(), fsmtest.Lenient, fsmtest.Rules)
	check.NoError(t, err)
	defer voter.Stop()

	t.Setenv("BIZRA_NODE", voter.URL)
	check.NoError(t, keyfile.Save(voter.Operator, "operator.key"))
	check.NoError(t, keyfile.Save(fsmtest.Key("bot"), "bot.key"))
	bizra := func(notes io.Writer, args ...string) int {
		return run(t.Context(), args, strings.NewReader(""), io.Discard, notes)
	}
	bizra(t.Output(), "session", "open", "s", "--key", "bot.key")
	bizra(t.Output(), "session", "step", "s", "--key", "bot.key", "--command", "git reset --hard", "--ask")

	region := check.Must(client.New(client.Config{URLs: []string{voter.URL}}))
	defer region.Close()
	pending, _, err := region.InboxPage(t.Context(), client.InboxQuery{}, 1)
	if err != nil || len(pending) != 1 {
		t.Fatalf("the inbox has %v (%v), want one request", pending, err)
	}

	var rejection string
	reasons := func() int { return len(check.Must(region.Attachments(t.Context(), rejection, ""))) }
	reject := onPreview(func() {
		receipt := check.Must(region.Reject(t.Context(), &pending[0], "not for Ada", client.Operator(voter.Operator)))
		rejection = receipt.Digest
		if reasons() != 1 {
			t.Fatal("the voter has not stored the reason")
		}
	})

	call := fmt.Sprint(pending[0].Entry)
	if code := bizra(reject, "ledger", "erase", "--call", call, "--operator-key", "operator.key", "--yes"); code != 0 {
		t.Fatalf("erase exits with %d, want 0", code)
	}
	check.Eventually(t, check.Patience, "the reason is erased", func() bool { return reasons() == 0 })
}

func TestErase_CoversRepeats(t *testing.T) {
	v := startAgingVoter(t, 0, retention.NoArchive, func(d *federation.Document) {
		d.Constitution.Rules = nil
		d.Constitution.Tools = effect.Declarations{"refund": {Does: "pays"}}
	})
	request := attachment.Attachment{Text: `{"tool":"refund","args":{"order":"order-a"}}`}
	pay := func(session string, more ...any) *outcome.Receipt {
		meta := map[string]any{"key": attachment.Attachment{Text: "a key"}}
		return v.call(session, "order-a", append(more, "tool", "refund", "input", inputOf("order-a", ""), "meta", meta)...)
	}
	attachmentsOf := func(receipt *outcome.Receipt) int {
		return len(check.Must(v.region.Attachments(t.Context(), receipt.Digest, "")))
	}

	first := pay("first")
	repeat := pay("repeat", "request", request)
	if repeat.Repeats != *first.Index {
		t.Fatalf("the second payment repeats entry %d, want %d", repeat.Repeats, *first.Index)
	}
	v.mustErase(root.ExitOK, "--call", fmt.Sprint(*first.Index))
	check.Eventually(t, check.Patience, "the repeat is erased too", func() bool { return attachmentsOf(repeat) == 0 })

	// The erasure covers neither a later request for the same call, nor the reason of its decision.
	operator := &fsmtest.Sender{Key: v.Operator, AgentID: outcome.OperatorID(v.Operator.Public()), AgentType: "SAT"}
	operator.Follow(v.Document)
	end := map[string]any{"region": "a", "agent_id": v.agent.AgentID, "call": fmt.Sprintf("%x", request.Sum())}
	v.submit(v.agent, action.ApprovalEnd, end, "")

	end["request"] = *pay("later", "request", request).Index
	end["reason"] = attachment.Attachment{Text: "the wrong account"}
	if got := attachmentsOf(v.submit(operator, action.ApprovalEnd, end, "")); got != 1 {
		t.Errorf("the rejection of a later request has %d attachments, want its reason", got)
	}
}

// An agent can sign any digest as that of its request, without knowing the text.
func TestErase_SparesAttachmentThatRequestOnlyNames(t *testing.T) {
	v := startAgingVoter(t, 0, retention.NoArchive)
	other := v.call("other", "order-kept")
	borrowed := check.Must(new(inputOf("order-kept", "other")).Digest()).Fields()
	forged := v.refund("forger", "order-a", "request", borrowed)

	v.mustErase(root.ExitOK, "--session", "forger")
	hasAttachments := func(receipt *outcome.Receipt) bool {
		return len(check.Must(v.region.Attachments(t.Context(), receipt.Digest, ""))) > 0
	}
	check.Eventually(t, check.Patience, "the session is erased", func() bool { return !hasAttachments(forged) })
	if !hasAttachments(other) {
		t.Error("the call of another session has lost its arguments")
	}
}

func TestErase_FindsCustomerByContextAndCoversRetries(t *testing.T) {
	v := startAgingVoter(t, 0, retention.NoArchive, func(d *federation.Document) {
		d.Constitution.Rules = nil
		d.Constitution.Tools = effect.Declarations{"refund": {Does: "pays", IdempotentMillis: time.Hour.Milliseconds()}}
	})
	pay := func(session, order, customer string) *outcome.Receipt {
		context := attachment.Attachment{Salt: fsmtest.Key(session).Seed(), Text: `{"context":{"user":"` + customer + `"}}`}
		meta := map[string]any{"key": attachment.Attachment{Text: "key of " + order}, "conversation": context}
		return v.call(session, order, "tool", "refund", "input", inputOf(order, order), "meta", meta)
	}
	search := func(command ...string) string {
		stdout, _ := v.mustRun(root.ExitOK, append(command, "--text", "cus_NffrFeUfNV2Hib")...)
		return stdout
	}

	first := pay("first", "order-a", "cus_NffrFeUfNV2Hib")
	retry := pay("retry", "order-a", "cus_NffrFeUfNV2Hib")
	pay("other", "order-b", "NffrFeUfNV2Hib_cus")
	check.Must(v.region.Bundle(t.Context(), retry.Digest, true))
	for _, command := range [][]string{{"log"}, {"ledger", "audit"}} {
		found := search(command...)
		if strings.Count(found, "order-a") != 2 || strings.Contains(found, "order-b") {
			t.Errorf("bizra %v finds\n%s\nwant the customer's two calls", command, found)
		}
		if want := fmt.Sprint("retry of ", *first.Index); !strings.Contains(found, want) {
			t.Errorf("bizra %v finds\n%s\nwant %q", command, found, want)
		}
	}

	v.mustErase(root.ExitOK, "--call", fmt.Sprint(*first.Index))
	check.Eventually(t, check.Patience, "the retry is erased too", func() bool {
		return len(check.Must(v.region.Attachments(t.Context(), retry.Digest, ""))) == 0
	})

	// A later retry has the same digests, but the erasure does not cover it.
	later := pay("later", "order-a", "cus_NffrFeUfNV2Hib")
	check.Must(v.region.Bundle(t.Context(), later.Digest, true))
	for _, command := range [][]string{{"log"}, {"ledger", "audit"}} {
		if found := search(command...); strings.Count(found, "order-a") != 1 {
			t.Errorf("bizra %v finds\n%s\nwant only the later retry", command, found)
		}
	}
	if found := search("ledger", "audit"); !strings.Contains(found, "2 erased") {
		t.Errorf("the audit says\n%s\nwant that it could not search two calls", found)
	}
}

func TestErase_ShowsWhoseConversationItIs(t *testing.T) {
	for name, days := range map[string]int{"indexed": 0, "pruned": agedDays} {
		t.Run(name, func(t *testing.T) {
			v := startAgingVoter(t, days, filepath.Join(t.TempDir(), "archive"))
			for i, customer := range []string{"cus_7", "cus_8", "cus_70"} {
				text := fmt.Sprintf(`{"name":"ticket-%d","context":{"subject":%q,"user":%q}}`,
					i/2, strings.Repeat("My parcel is late. ", 50), customer)
				meta := map[string]any{"conversation": attachment.Attachment{Text: text}}
				v.call(fmt.Sprint("s", i), fmt.Sprint("order-", i), "tool", "ship", "meta", meta)
			}
			if days > 0 {
				v.ageAndPrune()
			}

			var notes strings.Builder
			run(t.Context(), []string{"ledger", "erase", "--session", "ticket-0"}, strings.NewReader(""), io.Discard, &notes)
			for _, want := range []string{"2 calls", "order-0", "order-1", "user=cus_7", "user=cus_8"} {
				if !strings.Contains(notes.String(), want) {
					t.Errorf("the confirmation lacks %s:\n%s", want, &notes)
				}
			}
			if strings.Contains(notes.String(), "cus_70") {
				t.Errorf("the confirmation shows another conversation:\n%s", &notes)
			}
		})
	}
}

// Without a count, only its calls show that a name is a session's.
func TestErase_FindsSessionThatCannotBeCounted(t *testing.T) {
	v := startAgingVoter(t, 0, retention.NoArchive)
	v.refund("tried", "order-a")
	v.refund("again", "order-a")

	voter := httputil.NewSingleHostReverseProxy(check.Must(url.Parse(v.URL)))
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/attachments/count" {
			http.Error(w, "the count has failed", http.StatusInternalServerError)
			return
		}
		voter.ServeHTTP(w, r)
	}))
	defer proxy.Close()

	v.mustErase(root.ExitFailure, "--session", "unknown", "--node", proxy.URL)
	v.mustErase(root.ExitOK, "--session", "again", "--node", proxy.URL)
	check.Equal(t, v.archiveHas("order-a"), false)
}
