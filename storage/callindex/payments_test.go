package callindex_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/test/kit/check"
)

// shop is a real node at which agents refund orders. Each step has a session of its own, as in a container.
type shop struct {
	t        *testing.T
	node     *nodetest.Node
	region   *client.Client
	sessions int
}

// refund is a call. Equal calls have the same attachments.
type refund struct {
	agent, order string
	meta         map[string]any
}

func (r refund) input() attachment.Text {
	return attachment.Text{Text: fmt.Sprintf(`{"amount":900,"order":%q}`, r.order)}
}

func (r refund) request() attachment.Text {
	return attachment.Text{Text: `{"tool":"refund","args":` + r.input().Text + `}`}
}

func (r refund) id() string { return fmt.Sprintf("%x", new(r.request()).Sum()) }

func newShop(t *testing.T) *shop {
	t.Helper()
	check.E2E(t)
	node, region := startNode(t, fsmtest.Lenient)
	return &shop{t: t, node: node, region: region}
}

func (s *shop) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *shop) submit(
	sender client.Sender, name string, fields map[string]any, texts ...attachment.Text,
) *outcome.Receipt {
	s.t.Helper()
	data, err := pci.FromGo(fields)
	s.must(err)
	proof, err := s.region.Complete(s.t.Context(), &client.Payload{Action: name, Data: data}, sender)
	s.must(err)

	proof.Attachments = append(proof.Attachments, texts...)
	receipt, err := s.region.Submit(s.t.Context(), proof.Submission())
	s.must(err)
	if receipt.Index == nil {
		s.t.Fatalf("%s %v made no entry: %v", name, fields, receipt.Err())
	}
	return receipt
}

func sender(agent string) client.Sender {
	return client.Sender{Key: fsmtest.Key(agent), AgentID: agent}
}

// step submits a refund with one further field.
func (s *shop) step(call refund, field string, value any, texts ...attachment.Text) *outcome.Receipt {
	s.t.Helper()
	s.sessions++
	session := fmt.Sprint("s", s.sessions)
	_, err := s.region.OpenSession(s.t.Context(), session, sender(call.agent))
	s.must(err)

	input, err := new(call.input()).Digest()
	s.must(err)
	meta := call.meta
	if meta == nil {
		meta = map[string]any{"cli_session": "ticket-7", "host": "pod"}
	}

	pays := effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote}
	return s.submit(sender(call.agent), action.SessionTransition, map[string]any{
		"session": session, "to": "computing", "tool": "refund", "input": input.Fields(),
		"effects": []any{pays.Fields()}, "meta": meta, field: value,
	}, append(texts, call.input())...)
}

// ask files a request, and returns it as an approver sees it.
func (s *shop) ask(call refund) *wire.Request {
	s.t.Helper()
	digest, err := new(call.request()).Digest()
	s.must(err)
	receipt := s.step(call, "request", digest.Fields(), call.request())

	inbox, err := s.region.Inbox(s.t.Context(), client.InboxQuery{Call: call.id()})
	s.must(err)
	at := slices.IndexFunc(inbox, func(r wire.Request) bool { return r.AgentID == call.agent })
	if at < 0 {
		s.t.Fatalf("the refund does not wait: %v", receipt.Err())
	}
	return &inbox[at]
}

func (s *shop) approve(request *wire.Request, once bool) int64 {
	s.t.Helper()
	grant := client.GrantFor(request, time.Now().Add(time.Hour+time.Duration(s.sessions)*time.Second))
	grant.Once = once
	receipt, err := s.region.Approve(s.t.Context(), grant, client.Operator(s.node.Operator))
	s.must(err)
	s.must(receipt.Err())
	return *receipt.Index
}

func (s *shop) run(call refund) *outcome.Receipt {
	s.t.Helper()
	receipt := s.step(call, "approval", call.id())
	s.must(receipt.Err())
	return receipt
}

func (s *shop) end(call refund, ran *outcome.Receipt, result string) *outcome.Receipt {
	s.t.Helper()
	receipt := s.submit(sender(call.agent), action.SessionTransition, map[string]any{
		"session": ran.Session, "to": "terminated", "meta": map[string]any{"result": result},
	})
	s.must(receipt.Err())
	return receipt
}

// expect compares the rows that a query selects, the oldest first. It waits for the index.
func (s *shop) expect(query wire.ActivityQuery, want ...string) []wire.Call {
	s.t.Helper()
	query.After = 1
	page, err := s.region.Calls("").List(client.AwaitIndex(s.t.Context(), func(wire.IndexLag) {}), query)
	s.must(err)

	var got []string
	for i := range page.Calls {
		call := &page.Calls[i]
		got = append(got, fmt.Sprintf("%s: %s, %s", describe.Command(call), call.Decision, describe.ResultOf(call)))
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("%+v selects %q, want %q", query, got, want)
	}
	return page.Calls
}

func (s *shop) expectFound(name string, want *outcome.Receipt) {
	s.t.Helper()
	call, err := s.region.Calls("").Get(s.t.Context(), name)
	if err != nil || call.Digest != want.Digest {
		s.t.Errorf("%s names %+v (%v), want the call of entry %d", name, call, err, *want.Index)
	}
}

const refunded = "refund amount=900 order=A-1042: "

func TestACallNamesItsStandingApproval(t *testing.T) {
	s := newShop(t)
	call := refund{agent: "bot", order: "A-1042"}
	standing := client.Grant{AgentID: call.agent, Call: strings.Repeat("5a", 32), Rule: s.ask(call).Rules[0]}
	granted, err := s.region.Approve(t.Context(), standing, client.Operator(s.node.Operator))
	s.must(err)
	s.must(granted.Err())
	s.must(s.step(call, "approval", standing.Call).Err())

	row := s.expect(wire.ActivityQuery{Decision: wire.CallApproved}, refunded+"approved, not reported")[0]
	if !row.Standing || row.Grant != *granted.Index {
		t.Errorf("the call has standing %t and names entry %d, want true and %d", row.Standing, row.Grant, *granted.Index)
	}
}

func TestAPaymentIsOneRow(t *testing.T) {
	s := newShop(t)
	all := wire.ActivityQuery{}
	approved := wire.ActivityQuery{Decision: wire.CallApproved}
	call := refund{agent: "bot", order: "A-1042"}

	request := s.ask(call)
	if request.Equal != nil {
		t.Errorf("the first request has the equal calls %+v, want none", request.Equal)
	}
	s.expect(all, refunded+"waiting, ")

	grant := s.approve(request, true)
	s.expect(all, refunded+"unused, ")
	s.expect(approved)

	ran := s.run(call)
	s.expect(approved, refunded+"approved, not reported")
	ended := s.end(call, ran, wire.ResultDone)

	for _, query := range []wire.ActivityQuery{
		{Text: "A-1042"}, {Text: "refund a-10*"}, {Text: wire.ShortID(call.id())}, {Session: "ticket-7"},
	} {
		s.expect(query, refunded+"approved, done")
	}
	s.expect(wire.ActivityQuery{Text: "A-1043"})

	row := s.expect(all, refunded+"approved, done")[0]
	entries := []int64{request.Entry, grant, *ran.Index, *ended.Index}
	if !slices.Equal(row.Entries, entries) || row.Grant != grant || row.Approver == "" || row.PolicyVersion != 1 {
		t.Errorf("the row is %+v, want the entries %v, an approver and version 1 of the policy", row, entries)
	}

	for _, index := range entries {
		s.expectFound(strconv.FormatInt(index, 10), ran)
	}
	for _, name := range []string{call.id(), call.id()[:8], ran.Digest, ran.Digest[:8], ended.Digest} {
		s.expectFound(name, ran)
	}
	if found, err := s.region.Calls("").Get(t.Context(), ran.Digest[:5]); !errors.Is(err, wire.ErrNotFound) {
		t.Errorf("five digits name %+v (%v), want no call", found, err)
	}
}

func TestAnEqualCallIsAnotherRow(t *testing.T) {
	s := newShop(t)
	call := refund{agent: "bot", order: "A-1042"}
	s.approve(s.ask(call), true)
	first := s.run(call)

	again := s.ask(call)
	if again.Equal == nil || again.Equal.Count != 1 || again.Equal.Entry != *first.Index {
		t.Errorf("the approver is told %+v, want that entry %d ran", again.Equal, *first.Index)
	}
	s.expectFound(wire.ShortID(call.id()), first)

	// Another agent asks under the same id.
	if copied := s.ask(refund{agent: "eve", order: "A-1042"}); copied.Equal != nil {
		t.Errorf("the request of another agent has the equal calls %+v, want none", copied.Equal)
	}
	s.expectFound(wire.ShortID(call.id()), first)

	// This approval is for any number of calls. The last of them does not run.
	grant := s.approve(again, false)
	s.run(call)
	third := s.run(call)
	s.end(call, s.run(call), wire.ResultBlocked)

	paid := refunded + "approved, not reported"
	rows := s.expect(wire.ActivityQuery{}, paid, refunded+"waiting, ", paid, paid, refunded+"approved, blocked")
	if rows[3].Grant != grant {
		t.Errorf("the second use of an approval names entry %d, want %d", rows[3].Grant, grant)
	}
	s.expectFound(wire.ShortID(call.id()), third)
}

func TestAnAgentCannotHideItsCalls(t *testing.T) {
	s := newShop(t)
	call := refund{agent: "bot", order: "A-1042"}
	request := s.ask(call)

	// This step only claims to wait for the same approval.
	s.step(refund{agent: "bot", order: "B-1", meta: map[string]any{"awaits": call.id()}}, "tier", "nano")
	s.expect(wire.ActivityQuery{Text: "A-1042"}, refunded+"waiting, ")

	s.approve(request, true)
	call.meta = map[string]any{"awaits": call.id(), "stand_in": true, "log": map[string]any{"id": "x"}}
	ran := s.run(call)
	s.submit(sender("bot"), action.ApprovalEnd, map[string]any{"agent_id": "bot", "call": call.id()})

	s.expect(wire.ActivityQuery{Text: "A-1042"}, refunded+"approved, not reported")
	s.expectFound(strconv.FormatInt(request.Entry, 10), ran)
}

// TestErasedArgumentsLeaveTheDataDirectory searches the bytes of all files, among them the index and its log.
func TestErasedArgumentsLeaveTheDataDirectory(t *testing.T) {
	const order = "zqxjkvwpmhgf" // one word, which would be whole in a full-text index too
	s := newShop(t)
	call := refund{agent: "bot", order: order}
	s.approve(s.ask(call), true)
	s.run(call)
	s.ask(refund{agent: "other", order: "A-1042"})

	s.expect(wire.ActivityQuery{Text: order}, "refund amount=900 order="+order+": approved, not reported")
	if len(filesWith(t, s.node.DataDir(), order)) == 0 {
		t.Fatal("no file has the order before the erasure, so this test cannot fail")
	}

	s.must(s.submit(client.Operator(s.node.Operator), action.AttachmentErase, map[string]any{"agent_id": "bot"}).Err())
	s.expect(wire.ActivityQuery{}, "refund (arguments erased): approved, not reported", refunded+"waiting, ")
	s.expect(wire.ActivityQuery{Text: order})

	if !check.Within(check.Patience, func() bool { return len(filesWith(t, s.node.DataDir(), order)) == 0 }) {
		t.Errorf("these files still have the order: %v", filesWith(t, s.node.DataDir(), order))
	}

	// The erasure of an agent does not cover its later calls.
	s.ask(refund{agent: "bot", order: "C-3"})
	s.expect(wire.ActivityQuery{Text: "C-3"}, "refund amount=900 order=C-3: waiting, ")
}

// TestACallReadsErasedOnlyWithoutCopies erases one copy after another, as proofs that are submitted directly can.
func TestACallReadsErasedOnlyWithoutCopies(t *testing.T) {
	s := newShop(t)
	erase := func(field string, name any) {
		t.Helper()
		s.must(s.submit(client.Operator(s.node.Operator), action.AttachmentErase, map[string]any{field: name}).Err())
	}
	expect := func(arguments string, entries ...int64) {
		t.Helper()
		row := s.expect(wire.ActivityQuery{}, "refund (arguments "+arguments+"): approved, not reported")[0]
		if !slices.Equal(row.CopyEntries, entries) {
			t.Fatalf("the row names copies in the entries %v, want %v", row.CopyEntries, entries)
		}
	}

	// A container tries a call ahead, learns that a person must decide, and asks. The first step gets no row.
	call := refund{agent: "bot", order: "A-1042"}
	ahead := call
	ahead.meta = map[string]any{"judged_by": strings.Repeat("5a", 32), "host": "pod", "log": map[string]any{"id": "x"}}
	tried := s.step(ahead, "tier", "nano")
	asked := s.ask(ahead)
	s.approve(asked, true)
	ran := s.run(call)

	erase("session", ran.Session)
	expect(fmt.Sprintf("partly erased: entry %d and 1 more contain copies", *tried.Index), *tried.Index, asked.Entry)

	erase("session", "s2")
	expect(fmt.Sprintf("partly erased: entry %d contains a copy", *tried.Index), *tried.Index)

	left, err := operate.AttachmentsOfCall(t.Context(), s.region, strconv.FormatInt(*ran.Index, 10))
	s.must(err)
	erase("texts", left)
	expect("erased")
}

// resigned submits a call as the SDKs' clients do after a new constitution: the region refuses it, and they sign it
// again with a new salt, and without meta.log.id.
func (s *shop) resigned(session string) (refused, ran int64, inputs []string) {
	s.t.Helper()
	_, err := s.region.OpenSession(s.t.Context(), session, sender("bot"))
	s.must(err)

	var entries []int64
	for i, policy := range []*string{new(strings.Repeat("5a", 32)), nil} {
		text := attachment.Text{Salt: [32]byte{byte(i)}, Text: `{"order":"A-1042"}`}
		input := check.Must(text.Digest()).Fields()
		data := check.Must(pci.FromGo(fsmtest.Transition(session, "computing", "tool", "ship", "input", input)))
		payload := &client.Payload{Action: action.SessionTransition, Data: data, PolicyHash: policy}
		proof, err := s.region.Complete(s.t.Context(), payload, sender("bot"))
		s.must(err)

		proof.Attachments = append(proof.Attachments, text)
		receipt, err := s.region.Submit(s.t.Context(), proof.Submission())
		s.must(err)
		if receipt.Index == nil || (receipt.Err() == nil) != (policy == nil) {
			s.t.Fatalf("attempt %d has the receipt %+v, want an entry, and only the first refused", i, receipt)
		}
		entries = append(entries, *receipt.Index)
		inputs = append(inputs, fmt.Sprintf("%x", text.Sum()))
	}
	return entries[0], entries[1], inputs
}

func TestAStepThatWasSignedAgainIsACopy(t *testing.T) {
	s := newShop(t)
	refused, ran, inputs := s.resigned("s")
	s.expect(wire.ActivityQuery{}, "ship order=A-1042: allowed, not reported")

	found, err := operate.AttachmentsOfCall(t.Context(), s.region, strconv.FormatInt(ran, 10))
	s.must(err)
	if !slices.Contains(found, inputs[0]) || !slices.Contains(found, inputs[1]) {
		t.Errorf("the call has the attachments %v, want both of %v", found, inputs)
	}

	s.must(s.submit(client.Operator(s.node.Operator), action.AttachmentErase, map[string]any{"texts": inputs[1:]}).Err())
	s.expect(wire.ActivityQuery{},
		fmt.Sprintf("ship (arguments partly erased: entry %d contains a copy): allowed, not reported", refused))
}

func TestARefusedStepThatNamesNoCallHasItsOwnRow(t *testing.T) {
	s := newShop(t)
	meta := map[string]any{"judged_by": strings.Repeat("5a", 32), "host": "pod"}
	s.step(refund{agent: "bot", order: "A-1042", meta: meta}, "tier", "nano")
	s.expect(wire.ActivityQuery{Text: "A-1042"}, refunded+"denied, ")
}

func TestARequestIsACopyOfTheArguments(t *testing.T) {
	s := newShop(t)
	call := refund{agent: "bot", order: "A-1042"}
	asked := s.ask(call)

	input := []string{fmt.Sprintf("%x", new(call.input()).Sum())}
	s.must(s.submit(client.Operator(s.node.Operator), action.AttachmentErase, map[string]any{"texts": input}).Err())
	s.expect(wire.ActivityQuery{},
		fmt.Sprintf("refund (arguments partly erased: entry %d contains a copy): waiting, ", asked.Entry))
}

func filesWith(t *testing.T, dir, text string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, file fs.DirEntry, err error) error {
		var content []byte
		if err == nil && file.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		if bytes.Contains(content, []byte(text)) {
			found = append(found, path)
		}

		// The node deletes files while it runs.
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}
