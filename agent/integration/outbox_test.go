package integration_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// turnEnvelopes is the number of envelopes for the items of queueTurns.
const turnEnvelopes = 6

// Many calls of many sessions take one request, and an allowed call one entry.
func TestFlush_BatchesSessionsInOneRequest(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := governtest.NewHome(t, m.url)
	want := queueTurns(t, h, "s")
	governtest.Flush(t, h)
	wantSessions(t, n, 0, want, "one batch")
	if proofs := readLedger(t, n); m.requestCount() != 1 || len(proofs) != turnEnvelopes || proofs[2].data["previous"] != "done" {
		t.Errorf("%d requests made %d entries, and the second call reports %v",
			m.requestCount(), len(proofs), proofs[2].data["previous"])
	}

	const roundItemsMax = wire.BatchLinesMax
	queueCalls(t, h, "long", slices.Repeat([]string{"ls"}, roundItemsMax+1)...)
	governtest.Flush(t, h)
	if m.requestCount() != 3 || len(readLedger(t, n)) != turnEnvelopes+roundItemsMax+2 {
		t.Errorf("more items than fit into a round: %d requests in all, %d entries", m.requestCount(), len(readLedger(t, n)))
	}
}

// failedLine returns a response that decides nothing, and that the client does not repeat by itself.
func failedLine() []byte {
	return []byte(problemLine(pci.RejectInternalError) + "\n")
}

// At every line of a batch: the node stops and the response is lost, the rest arrives late, or only that line fails.
func TestFlush_RecordsOnceAfterLostResponse(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := governtest.NewHome(t, m.url)
	for at := range turnEnvelopes + 1 {
		_, seen := readLedgerFrom(t, n, 1<<40)
		want := queueTurns(t, h, fmt.Sprint("lost", at))
		var late [][]byte
		m.interceptNext(func(lines [][]byte) []byte {
			late = lines[at:]
			m.forward(lines[:at])
			return nil
		})

		if _, err := h.Flush(t.Context()); !errors.Is(err, outbox.ErrUndecided) {
			t.Fatalf("without an answer: %v", err)
		}

		governtest.Flush(t, governtest.Reopen(t, h))
		m.requestCount() // orders the write of late
		m.forward(late)
		wantSessions(t, n, seen, want, fmt.Sprint("no answer after line ", at))
	}

	for at := range turnEnvelopes {
		_, seen := readLedgerFrom(t, n, 1<<40)
		queueTurns(t, h, fmt.Sprint("hole", at))
		m.interceptNext(func(lines [][]byte) []byte {
			return slices.Concat(m.forward(lines[:at]), failedLine(), m.forward(lines[at+1:]))
		})
		if _, err := h.Flush(t.Context()); !errors.Is(err, outbox.ErrUndecided) {
			t.Fatalf("with a hole at line %d: %v", at, err)
		}

		governtest.Flush(t, governtest.Reopen(t, h))
		got := strings.Join(summarizeSessions(t, n, seen), " ") // the steps after a denial can overtake it
		for step, times := range map[string]int{
			"computing#0=done":           2,
			"computing#1!FATE_VIOLATION": 1,
			"computing#2=done":           1,
			"computing":                  4,
			"terminated":                 2,
		} {
			if strings.Count(got, step) != times {
				t.Errorf("a hole at line %d: the ledger has %s, want %q %d times", at, got, step, times)
			}
		}
	}
}

// The region records a line, but the node reports a failure for it. The receipts of the later lines come first.
func TestFlush_RecordsOnceAfterLostReceipt(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := governtest.NewHome(t, m.url)
	for at := range turnEnvelopes {
		_, seen := readLedgerFrom(t, n, 1<<40)
		want := queueTurns(t, h, fmt.Sprint("s", at))
		m.interceptNext(func(lines [][]byte) []byte {
			responses := slices.Collect(bytes.Lines(m.forward(lines)))
			responses[at] = failedLine()
			return bytes.Join(responses, nil)
		})

		if _, err := h.Flush(t.Context()); !errors.Is(err, outbox.ErrUndecided) {
			t.Fatalf("without a receipt for line %d: %v", at, err)
		}

		governtest.Flush(t, governtest.Reopen(t, h))
		wantSessions(t, n, seen, want, fmt.Sprint("no receipt for line ", at))
	}

	for _, r := range governtest.LogLines(t, h) {
		if want := 1; len(r.Proofs) != want || r.Proofs[0].To != outbox.StateComputing {
			t.Errorf("the log has the proofs %+v for %s, want %d", r.Proofs, r.Command, want)
		}
	}
}

// The submitter predicts by a copy of the rules that differs from the region's.
func TestFlush_RecoversFromMispredictedVerdict(t *testing.T) {
	check.E2E(t)

	for name, c := range map[string]struct {
		rules  func([]effect.Rule) []effect.Rule
		second string
		want   string
	}{
		"an unexpected refusal": {
			func(all []effect.Rule) []effect.Rule {
				return []effect.Rule{{Name: "mute", Decision: effect.Deny, Match: effect.Match{Does: []effect.Verb{effect.Send}}}}
			}, governtest.DeniedCommand,
			"computing#0=done computing#1!FATE_VIOLATION computing#2=done terminated",
		},
		"an unexpected success": {
			func(all []effect.Rule) []effect.Rule {
				return append(all, effect.Rule{Name: "all", Decision: effect.Deny})
			}, "git push",
			"computing#0=done computing#1=done computing#2=done terminated",
		},
	} {
		n := startRegion(t)
		h := governtest.NewHome(t, n.URL)
		p, err := h.Refresh(t.Context())
		check.NoError(t, err)
		queueCalls(t, h, "s", "ls", c.second, "ls")
		m := newBatchProxy(t, n)
		h.Config.Nodes, p.Rules = []string{m.url}, c.rules(p.Rules)
		check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), p, false))
		governtest.Flush(t, h)
		wantSessions(t, n, 0, []string{c.want}, name)
		if m.requestCount() < 2 {
			t.Errorf("%s: the prediction was right", name)
		}
	}
}

// The hook has denied a call that the region's new rules allow. The call has no result, and the next one must still be
// recorded.
func TestFlush_ContinuesAfterRegionAcceptsDeniedCall(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) { d.Constitution.Rules = d.Constitution.Rules[:0] })
	h := governtest.NewHome(t, n.URL)
	queueCalls(t, h, "s", governtest.DeniedCommand, "ls")
	governtest.Flush(t, h)
	wantSessions(t, n, 0, []string{"computing#0 computing#1=done terminated"}, "without rules")
}

func TestFlush_SurvivesNewConstitutionMidChain(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := governtest.NewHome(t, m.url)
	for at := range turnEnvelopes {
		_, seen := readLedgerFrom(t, n, 1<<40)
		want := queueTurns(t, h, fmt.Sprint("s", at))
		m.pauseNextBatch(at, func() { adoptDocument(t, n, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay-- }) })
		governtest.Flush(t, h)
		wantSessions(t, n, seen, want, fmt.Sprint("a new constitution before line ", at))

		// A first step that names the old document is refused without an entry.
		if proofs, _ := readLedgerFrom(t, n, seen); len(proofs) < turnEnvelopes+1 || len(proofs) > turnEnvelopes+4 { // the adoption, a denial, and one for each session
			t.Errorf("a new constitution before line %d: the ledger has %s, want at most three refusals",
				at, summarize(proofs))
		}
	}
}

// The region stops accepting an agent's proofs in the middle of a chain, and accepts them again later.
func TestFlush_ResumesAfterQuotaMidChain(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay = 2 })
	h := governtest.NewHome(t, n.URL)
	queueCalls(t, h, "s", "ls", "ls", "ls", "ls")

	_, err := h.Flush(t.Context())
	if !errors.Is(err, outbox.ErrUndecided) || !strings.Contains(err.Error(), "quota") || len(readLedger(t, n)) < 2 {
		t.Fatalf("%v after %s, want a pause in the middle", err, summarize(readLedger(t, n)))
	}

	adoptDocument(t, n, func(d *federation.Document) { d.Constitution.Limits.ProofsPerDay = 1000 })
	governtest.Flush(t, governtest.Reopen(t, h)) // the node has forgotten its refusals
	wantSessions(t, n, 0, []string{"computing#0=done computing#1=done computing#2=done computing#3=done terminated"}, "a quota")
	if left := readPauses(t, h); len(left) != 0 {
		t.Errorf("the pauses %v are left", left)
	}
}

// TestFlush_SignsStaleEnvelopeAgain checks that an envelope is signed again if the constitution or the session's head
// has changed.
func TestFlush_SignsStaleEnvelopeAgain(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	p, err := h.Refresh(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	p.Hash = strings.Repeat("ab", 32)
	if err := homefile.WriteJSON(h.Path(settings.FilePolicy), p, false); err != nil {
		t.Fatal(err)
	}

	governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", "ls"))
	governtest.RunHook(t, h, governtest.BashAfter("s1", "t1", "ls", governtest.SuccessOutput))
	governtest.Flush(t, h)
	got := summarize(readLedger(t, n))
	if rest := strings.ReplaceAll(got, "computing=done!POLICY_MISMATCH ", ""); rest == got || rest != "computing=done" { // on a busy machine it is refused twice
		t.Errorf("the ledger has %s", got)
	}

	// Another program has changed the session.
	items := readLedger(t, n)
	chain := map[string]wire.Tip{"tip": {State: "active", Head: strings.Repeat("cd", 32)}}
	governtest.UpdateStore(t, h, func(tx *store.Tx) { tx.PutChain(items[len(items)-1].session, homefile.Marshal(chain)) })
	governtest.RunHook(t, h, governtest.BashBefore("s1", "t2", "ls"))
	governtest.RunHook(t, h, governtest.BashAfter("s1", "t2", "ls", governtest.SuccessOutput))
	governtest.Flush(t, h)
	got = summarize(readLedger(t, n)[len(items):])
	if got != "computing=done" || governtest.OutboxLen(t, h) != 0 {
		t.Errorf("the ledger has %s, %d items wait", got, governtest.OutboxLen(t, h))
	}
}

// The store is deleted during a round. The numbers of items begin again, and the round's results must not count for
// the new ones.
func TestFlush_DetectsStoreDeletedMidRound(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := governtest.NewHome(t, m.url)
	queueCalls(t, h, "s", "ls")
	m.interceptNext(func(lines [][]byte) []byte {
		if err := os.Remove(h.Path(store.File)); err != nil {
			t.Error(err)
		}
		h.Before(t.Context(), governtest.CallFromEvent(t, governtest.BashBefore("s", "new", governtest.DeniedCommand)))
		return m.forward(lines)
	})

	if _, err := h.Flush(t.Context()); !errors.Is(err, outbox.ErrReplaced) {
		t.Errorf("%v, want %v", err, outbox.ErrReplaced)
	}

	governtest.Flush(t, h)
	wantSessions(t, n, 0, []string{"computing#0=done terminated", "computing#new!FATE_VIOLATION"}, "a deleted store")
}

// Somebody deletes the directories of a home that is in use.
func TestFlush_SurvivesDeletedDirectories(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	for _, dir := range []string{
		settings.DirKeys, outbox.DirRejected, store.DirCounters, "memory",
	} {
		check.NoError(t, os.RemoveAll(h.Path(dir)))
	}

	queueCalls(t, h, "s", "make", governtest.AskedCommand)
	governtest.FillOutbox(t, h, 1) // an item that is rejected
	governtest.Flush(t, h)
	wantSessions(t, n, 0, []string{"computing#0=done computing#1!FATE_VIOLATION terminated"}, "deleted folders")
}

// TestFlush_SurvivesTornPolicyFile damages files that are written without sync, as a crash of the machine may.
func TestFlush_SurvivesTornPolicyFile(t *testing.T) {
	check.E2E(t)

	for name, torn := range map[string]string{"empty": "", "zeros": "\x00\x00\x00\x00", "half": `{"version"`} {
		n := startRegion(t)
		h := governtest.NewHome(t, n.URL)
		governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", "ls"))
		tear := func() { check.NoError(t, governtest.WriteFile(h, settings.FilePolicy, torn)) }

		tear()
		if s := governtest.RunHook(t, h, governtest.BashAfter("s1", "t1", "ls", governtest.SuccessOutput)); s.Stdout != "{}\n" {
			t.Errorf("%s files, a result: %+v", name, s)
		}

		tear()
		if s := governtest.RunHook(t, h, governtest.StopEvent("s1")); s.Stdout != "{}\n" {
			t.Errorf("%s files, the end of a turn: %+v", name, s)
		}

		governtest.Flush(t, h)
		if got := summarize(readLedger(t, n)); got != "computing=done terminated" {
			t.Errorf("%s files: the ledger has %s", name, got)
		}
	}
}

// A home has lost its store, so a turn gets the name of a session that has ended.
func TestFlush_AvoidsTerminatedSession(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	for _, command := range []string{"ls", "pwd"} {
		queueCalls(t, h, "s", command)
		governtest.Flush(t, h)
		check.NoError(t, homefile.RemoveDurably(h.Path(store.File)))
	}
	wantSessions(t, n, 0, slices.Repeat([]string{"computing#0=done terminated"}, 2), "two turns with one name")
}

func TestFlush_AvoidsSessionOpenedByAnotherAgent(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	for name, invited := range map[string]bool{"for itself": false, "and invites the victim": true} {
		h := newManualHome(t, n.URL)
		c := h.Connect(client.Config{})
		t.Cleanup(c.Close)

		taken := h.Outbox().SessionOf(&store.Turn{CLI: "s1", Number: 1})
		data := map[string]any{"session": taken}
		if invited {
			data["agents"] = []string{h.AgentID(governtest.Bot)}
		}
		receipt, err := operate.Action{Name: "session.open", Data: data}.Submit(t.Context(), c, client.Sender{
			Key:     fsmtest.Key("eve"),
			AgentID: "eve",
		})
		check.NoError(t, err)
		check.NoError(t, receipt.Err())

		governtest.RunCall(t, h, governtest.ListCall(t))
		governtest.RunCall(t, h, governtest.ListCall(t))
		governtest.Flush(t, h)
		session, err := c.Session(t.Context(), taken)
		check.NoError(t, err)
		if got := listedCalls(t, h); strings.Count(got, "allowed") != 2 || session.Last.State != "init" {
			t.Errorf("eve opens the session %s: the region lists %q, and hers is %s; want both calls in another one",
				name, got, session.Last.State)
		}
	}
}

// Two agent CLIs may use the same id for their sessions. The region refuses a step in the session of another agent.
func TestFlush_SeparatesAgentsWithSameSessionID(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	for i, cli := range []string{agentcli.Claude, agentcli.Codex, agentcli.Claude} {
		call := fmt.Sprint("t", i)
		governtest.RunHookAs(t, h, cli, governtest.BashBefore("s1", call, "ls"))
		governtest.RunHookAs(t, h, cli, governtest.BashAfter("s1", call, "ls", `{"stdout":""}`))
	}

	governtest.RunHook(t, h, governtest.StopEvent("s1"))
	governtest.Flush(t, h)
	for _, p := range readLedger(t, n) {
		if p.code != pci.Success.String() {
			t.Errorf("%s in session %s has the code %s, want success", p.action, p.session, p.code)
		}
	}
}

func TestFlush_ReplacesSessionThatReachesBudget(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, nanoBudget)
	h := newManualHome(t, n.URL)
	for range 8 {
		governtest.RunCall(t, h, governtest.ListCall(t))
	}
	governtest.Flush(t, h)

	if got, want := summarize(readLedger(t, n)), strings.Repeat("computing=done ", 7)+"terminated computing=done"; got != want {
		t.Errorf("the ledger has %q, want %q", got, want)
	}
}

func TestFlush_DeletedRecordsLeaveGap(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	for deleted, want := range map[string]string{"": "", store.File: "2-3", store.File + " " + store.DirCounters: "2-0"} {
		h := newManualHome(t, n.URL)
		governtest.RunCall(t, h, governtest.ListCall(t))
		governtest.Flush(t, h)

		governtest.RunCall(t, h, governtest.ListCall(t))
		governtest.RunCall(t, h, governtest.ListCall(t))
		for dir := range strings.FieldsSeq(deleted) {
			check.NoError(t, os.RemoveAll(h.Path(dir)))
		}
		governtest.RunCall(t, h, governtest.ListCall(t))
		governtest.Flush(t, h)

		if got := gapsOf(t, h); got != want {
			t.Errorf("after deleting %q, the region shows the gaps %q, want %q", deleted, got, want)
		}
	}
}

// TestEnsureRegistered_RegistersAgentOnce approves a call of an agent that the region does not know, for example
// because it began a new ledger.
func TestEnsureRegistered_RegistersAgentOnce(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t)
	w := governtest.MustHold(t, h, governtest.BashBefore("s1", "t1", governtest.AskedCommand))
	if err := h.Configure(func(c *settings.Config) { c.Nodes = []string{n.URL} }); err != nil {
		t.Fatal(err)
	}

	_, before := readLedgerFrom(t, n, 1<<40)
	for range 2 {
		if err := h.Outbox().EnsureRegistered(t.Context(), w.AgentID); err != nil {
			t.Fatal(err)
		}
	}

	if _, after := readLedgerFrom(t, n, 1<<40); after != before+1 {
		t.Errorf("the ledger has %d new entries, want one", after-before)
	}
}
