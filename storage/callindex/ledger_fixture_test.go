package callindex

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

type object = map[string]any

// variedLedger has calls of all kinds. Its first tile can be pruned.
type variedLedger struct {
	agingLedger
	random   *rand.Rand
	other    *fsmtest.Sender
	approver *fsmtest.Sender
	onGrowth func(Ledger)
}

// newVariedLedger calls grown between its steps.
func newVariedLedger(t *testing.T, seed uint64, onGrowth func(Ledger)) *variedLedger {
	r := testregion.New(t, fsmtest.New(1, 1, fsmtest.Rules, fsmtest.Lenient, fsmtest.Unlimited, fsmtest.ShortHistory), "a")
	l := &variedLedger{
		agingLedger: agingLedger{busyLedger{Machine: r.Machine}, r, r.Enroll("ada.builder", "ada"), map[string]string{}},
		random:      rand.New(rand.NewPCG(seed, 0)),
		other:       r.Enroll("ada.tester", "ada"),
		approver:    r.Enroll("boss", "ada", "ops"),
		onGrowth:    onGrowth,
	}

	for _, session := range []string{"twice", "short", "long", "side"} {
		l.openSession(session)
		l.step(session, "active")
	}
	for l.Size() < pruneIndex+60 {
		l.appendRandomCall([]string{"long", "long", "side"}[l.random.IntN(3)])
	}
	l.submit("side", action.SessionBranch, object{"session": "side", "name": "b"})

	for range 3 {
		l.advanceClock(fsmtest.DayMillis)
		l.step("long", "computing")
		l.finishCall("long")
	}
	l.openSession("twice")
	l.step("twice", "active")
	for range 10 {
		l.appendRandomCall("twice")
	}
	return l
}

func (l *variedLedger) advanceClock(millis int64) {
	l.onGrowth(l)
	l.region.Now += millis
	for _, sender := range []*fsmtest.Sender{l.agent, l.other, l.approver} {
		sender.NowMillis = l.region.Now
	}
}

func (l *variedLedger) submit(session, actionName string, data object) {
	l.advanceClock([]int64{0, 0, 1, 40, 3000}[l.random.IntN(5)])
	if receipt := l.region.Submit(l.agent.Sign(actionName, data, l.heads[session]))[0]; receipt.Accepted() {
		l.heads[session] = receipt.Head
	}
}

func (l *variedLedger) step(session, to string, more ...any) {
	l.submit(session, action.SessionTransition, fsmtest.Transition(session, to, more...))
}

func (l *variedLedger) finishCall(session string, more ...any) {
	l.step(session, "validated", more...)
	l.step(session, "committed")
	l.step(session, "active")
}

func (l *variedLedger) appendRandomCall(session string) {
	input := object{"command": []string{"echo done", "go test ./shop", "make docs"}[l.random.IntN(3)]}

	switch l.random.IntN(8) {
	case 0: // denied
		l.step(session, "computing", "effects", []any{object{"does": "delete", "what": "files", "where": "home", "whole": true}})
	case 1: // unfinished
		l.region.Call(l.other, "Read", "input", input)
	case 2:
		l.appendApprovedCall()
	case 3:
		ancestor := l.heads[session]
		l.step(session, "computing", "tool", "Bash", "input", input)
		l.step(session, "failed")
		l.submit(session, action.SessionRollback, object{"session": session, "ancestor": ancestor, "reason": "retry"})
		l.step(session, "active")
	case 4:
		model := object{"model": "small", "backend": "llama", "tier": "local"}
		meta := object{"description": "A call of a model.", "inference": model}
		l.step(session, "computing", "tool", "model", "meta", meta)
		model["took_ms"] = l.random.IntN(900)
		l.finishCall(session, "meta", meta, "spent", object{"tokens": 70})
	default:
		l.step(session, "computing", "tool", "Bash", "input", input)
		l.finishCall(session, "spent", object{"tokens": 1})
	}
}

func (l *variedLedger) appendApprovedCall() {
	edits := []any{object{"does": "delete", "what": "edits", "where": "project"}}
	call, _ := l.region.CallWithApprovalRequest(l.other, "discard", fmt.Sprint("git reset ", l.Size()), "effects", edits)
	l.advanceClock(1)

	l.region.Accept(l.approver.Sign(action.ApprovalGrant, object{
		"region": "a", "agent_id": l.other.AgentID, "call": call, "effects": edits, "until": l.region.Now + 60_000, "once": true,
		"binding": l.region.Binding("discard"),
	}, ""))
	l.region.Call(l.other, "discard", "effects", edits, "approval", call)
}

// entryQueries returns queries whose ranges begin and end inside runs.
func entryQueries(size, stride int64) (queries []wire.EntryQuery) {
	for at := int64(0); at < size+stride; at += stride {
		for i, q := range []wire.EntryQuery{
			{},
			{Agent: "ada.tester"},
			{Session: "long"},
			{Agent: "ada.builder", Session: "side"},
			{Outcome: "denied"},
			{Gate: wire.GateFATE},
			{Action: action.SessionTransition, Outcome: "accepted"},
		} {
			q.From = []int64{0, at / 2, at - 3}[at%3]
			q.Before = at
			q.Limit = []int{1, 2, 32, 33, 1000}[(int(at)+i)%5]
			queries = append(queries, q)

			q.OldestFirst = true
			queries = append(queries, q)
		}
	}
	return queries
}

// runAllQueries runs searches of all kinds, and returns a line for each. It looks at one of stride entries.
func runAllQueries(t *testing.T, x *Index, l *variedLedger, stride int64) (lines []string) {
	ctx := t.Context()
	add := func(search, queryResult any) {
		lines = append(lines, fmt.Sprintf("%+v: %s", search, check.Must(json.Marshal(queryResult))))
	}

	for _, q := range []wire.CallQuery{
		{Limit: 500},
		{Result: "done"},
		{Result: "done", Text: "done"},
		{Result: "failed"},
		{Text: "do*"},
		{Verdict: "denied"},
		{Verdict: "allowed", By: "boss"},
		{Tool: "Read"},
		{Session: "side", After: 1, Limit: 3},
		{Effect: "delete", Person: "ada"},
	} {
		page := check.Must(x.List(ctx, q))
		if len(page.Calls) == 0 && page.FirstEntry == 0 {
			t.Errorf("the search %+v finds nothing, so it compares nothing", q)
		}
		add(q, page)
		add(q, check.Must(x.Agents(ctx, q)))
	}

	start, end := time.UnixMilli(testregion.GenesisMillis), time.UnixMilli(l.region.Now)
	add("counts", check.Must(x.Counts(ctx, start, end, StepMin)))
	add("gates", check.Must(x.GateCounts(ctx, start, end, StepMin)))
	add("models", check.Must(x.Models(ctx)))
	add("sessions", check.Must(x.Sessions(ctx, "", math.MaxInt64, 500)))
	for _, q := range entryQueries(l.Size(), stride) {
		add(q, check.Must(x.Entries(ctx, q)))
	}

	view := l.region.View()
	for at := check.Must(view.Ledger().First()); at < l.Size(); at += stride {
		for _, session := range []string{"twice", "short", "long", "side", "none"} {
			trace, err := x.Trace(ctx, session, check.Must(view.Entry(at)))
			add(fmt.Sprint("trace of ", session, " at ", at, err), trace)
		}
	}

	all := strings.Join(lines, "\n")
	for _, field := range []string{`"rollbacks"`, `"wasted"`, `"tokens"`, `"llama"`} {
		if !strings.Contains(all, field) {
			t.Errorf("no result has %s", field)
		}
	}
	return lines
}

func allEntries(r *testregion.Region, from int64) (entries []*entry.Entry) {
	view := r.View()
	for index := from; index < r.Machine.Size(); index++ {
		entries = append(entries, check.Must(view.Entry(index)))
	}
	return entries
}

// busyLedger has sessions whose calls and results interleave.
type busyLedger struct {
	*fsm.Machine
	proofs   []*pci.Envelope
	analyses []*outcome.Analysis
	receipts []fsm.Receipt
}

func (*busyLedger) Changed() <-chan struct{} { return nil }

// newBusyLedger calls grown whenever all sessions have taken a step.
func newBusyLedger(t testing.TB, sessions, calls int, onGrowth func(*busyLedger)) *busyLedger {
	t.Helper()
	r := testregion.New(t, fsmtest.New(1, 1, fsmtest.Lenient), "a")
	l := &busyLedger{Machine: r.Machine}
	agents := make([]*fsmtest.Sender, sessions)
	last := make([]fsm.Receipt, sessions)
	for i := range sessions {
		agents[i], last[i] = r.Session(fmt.Sprint("agent", i), fmt.Sprint("s", i))
	}

	for range calls {
		for _, to := range []string{"computing", "validated", "committed", "active"} {
			for i, agent := range agents {
				proof := agent.Sign("session.transition", fsmtest.Transition(fmt.Sprint("s", i), to), last[i].Head)
				last[i] = r.Accept(proof)
				l.proofs = append(l.proofs, proof)
				l.analyses = append(l.analyses, leaderanalysis.New(l.Policy()).Analyze(proof.Payload.Data, nil, 0))
				l.receipts = append(l.receipts, last[i])
			}
			onGrowth(l)
		}
	}
	return l
}

// agingLedger has one agent, and two days of history.
type agingLedger struct {
	busyLedger
	region *testregion.Region
	agent  *fsmtest.Sender
	heads  map[string]string // by session
}

func (l *agingLedger) openSession(session string) {
	data := map[string]any{"region": "a", "session": session}
	l.heads[session] = l.region.Accept(l.agent.Sign(action.SessionOpen, data, "")).Head
}

// appendCall makes four entries, which spend a token each.
func (l *agingLedger) appendCall(session string) {
	for _, to := range []string{"active", "computing", "validated", "committed"} {
		data := fsmtest.Transition(session, to, "spent", map[string]any{"tokens": 1})
		l.heads[session] = l.region.Accept(l.agent.Sign(action.SessionTransition, data, l.heads[session])).Head
	}
}

// fillAndExpireFirstTile fills the first tile with calls in the session "long", and moves the horizon past it.
func (l *agingLedger) fillAndExpireFirstTile() {
	l.openSession("long")
	for range 70 {
		l.appendCall("long")
	}

	for range 3 {
		l.region.Now += fsmtest.DayMillis
		l.agent.NowMillis = l.region.Now
		l.appendCall("long")
	}
}

func (l *agingLedger) prune(t *testing.T) {
	t.Helper()
	check.Must(l.ApplyCertificate(l.region.Certify(l.region.Seal())))
	check.NoError(t, l.Prune(t.Context(), pruneIndex))
	if first := check.Must(l.region.View().Ledger().First()); first != pruneIndex {
		t.Fatalf("the ledger begins at %d, want %d", first, pruneIndex)
	}
}

func newAgingLedger(t *testing.T) *agingLedger {
	r := testregion.New(t, fsmtest.New(1, 1, fsmtest.Lenient, fsmtest.Unlimited, fsmtest.ShortHistory), "a")
	return &agingLedger{busyLedger{Machine: r.Machine}, r, r.Enroll("ada.builder", "ada"), map[string]string{}}
}

const pruneIndex = 256
