package fsm_test

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

var agingDays = flag.Int("days", 150, "how long TestHorizonOverTheYears runs; 3650 are ten years")

// aging drives four replicas. The full one keeps everything, one prunes and restarts, and one joins again and again by
// state sync. These apply the same commands. The follower executes the entries in batches of its own, and prunes too.
type aging struct {
	*rig                     // the full one
	pruned, joined, follower *rig

	cfg      fsm.Config
	dice     *rand.Rand
	op       *fsmtest.Sender
	agents   []*fsmtest.Sender
	heads    map[string][]string // by session, including expired ones
	sent     []*pci.Envelope
	memories []string
	seen     map[string]int
}

func TestHorizonOverTheYears(t *testing.T) {
	for _, historyDays := range []int64{2, 30} {
		t.Run(fmt.Sprint(historyDays, " days"), func(t *testing.T) {
			w := newAging(t, historyDays)
			for range *agingDays {
				w.day()
			}
			w.checkSize()

			t.Log(w.seen)
			for _, event := range []string{
				"join of a pruned ledger", "restart", "document", "repeated", "step of an expired session",
				pci.RejectTimestampStale.String(), action.SessionRollback, action.SessionMerge, action.MemoryForget,
			} {
				if w.seen[event] == 0 {
					t.Errorf("the run had no %s", event)
				}
			}
		})
	}
}

func newAging(t *testing.T, historyDays int64) *aging {
	fed := fsmtest.New(1, 3, fsmtest.Lenient, fsmtest.Market, fsmtest.Rules, func(d *federation.Document) {
		d.Constitution.Limits.HistoryDays = historyDays
	})
	w := &aging{
		rig:   newRig(t, fed),
		cfg:   fsm.Config{Region: "a", Own: fed.Document},
		dice:  rand.New(rand.NewPCG(uint64(historyDays), 0)),
		op:    fed.Operator("a", start),
		heads: map[string][]string{},
		seen:  map[string]int{},
	}
	w.cfg.Document = func([32]byte) ([]byte, bool) { return w.fed.Document.Canonical(), true }
	for _, replica := range []**rig{&w.pruned, &w.joined, &w.follower} {
		*replica = w.replicaOn(store.NewMemory(fsm.Series()...))
		(*replica).apply(fsm.EncodeGenesis(start, fed.Document.Canonical()))
	}

	for _, id := range []string{"alice", "bob"} {
		agent := fed.Agent(id, start)
		w.agents = append(w.agents, agent)
		funds := inMarket("to", "owner-of-"+id, "amount_micro", 100_000*credit)
		w.submitToAll(w.op.Register("a", agent), w.op.Sign(action.MarketPay, funds, ""))
	}
	return w
}

func (w *aging) must(errs ...error) {
	w.t.Helper()
	if err := errors.Join(errs...); err != nil {
		w.t.Fatalf("at entry %d: %v", w.size(), err)
	}
}

func (w *aging) replicaOn(st store.Store) *rig {
	m, err := fsm.Open(st, w.cfg)
	w.must(err)
	applied, _ := m.AppliedIndex()
	return &rig{t: w.t, st: st, m: m, index: applied}
}

func (w *aging) day() {
	for range 2 {
		w.setClocks(w.now+oneDay/4+w.dice.Int64N(oneDay/2), w.op, w.agents[0], w.agents[1])
		for range 1 + w.dice.IntN(4) {
			w.submitToAll(w.draw(), w.draw())
		}
	}
	if w.dice.IntN(50) == 0 {
		w.changeNonceWindow()
	}

	w.sealAndPrune()
	switch w.dice.IntN(20) {
	case 0:
		w.join()
	case 1:
		w.must(w.pruned.m.Close())
		w.pruned = w.replicaOn(w.pruned.st)
		w.seen["restart"]++
	}
}

func (w *aging) applyToAll(command []byte) fsm.Result {
	want := w.apply(command)
	for name, replica := range map[string]*rig{"pruned": w.pruned, "joined": w.joined} {
		if got := replica.apply(command); !reflect.DeepEqual(got, want) {
			w.t.Fatalf("the %s replica gives %+v, want %+v", name, got, want)
		}
	}
	return want
}

func (w *aging) submitToAll(proofs ...*pci.Envelope) {
	w.sent = append(w.sent, proofs...)
	for _, receipt := range w.applyToAll(fsm.EncodeProofs(w.now, canonical(proofs))).Receipts {
		switch {
		case receipt.Repeated:
			w.seen["repeated"]++
		case !receipt.Accepted():
			w.seen[receipt.Code.String()]++
		case receipt.Action == action.MemoryStore:
			w.memories = append(w.memories, fmt.Sprintf("%x", receipt.Digest))
		default:
			w.seen[receipt.Action]++
			w.heads[receipt.Session] = append(w.heads[receipt.Session], receipt.Head)
		}
	}
}

func (w *aging) changeNonceWindow() {
	window := []int64{300_000, oneDay}[w.dice.IntN(2)]
	w.fed = w.fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.NonceWindowMillis = window })
	proof := w.op.Sign(action.FederationAdopt, w.fed.Adopts(), "")
	if w.applyToAll(fsm.EncodeAdopt(w.now, proof.Canonical(), w.fed.Document.Canonical())).Receipts[0].Accepted() {
		w.seen["document"]++
	}

	for _, sender := range append(w.agents, w.op) {
		sender.Follow(w.fed.Document)
	}
}

// sealAndPrune compares the checkpoints of all four replicas.
func (w *aging) sealAndPrune() {
	seal := w.applyToAll(fsm.EncodeSeal()).Seal
	if seal == nil {
		return
	}

	entries, err := ledger.View{Reader: w.st}.Entries(w.follower.size(), seal.Size, 1<<30)
	w.must(err, w.follower.m.ApplyEntries(entries), w.follower.m.ApplySeal(seal))

	certificate := w.fed.Certify(seal)
	w.applyToAll(certificate)
	w.follower.apply(certificate)
	w.must(w.pruned.m.Prune(w.t.Context(), seal.Size), w.follower.m.Prune(w.t.Context(), seal.Size))
}

// join replaces the joined replica, and checks that it proves the sessions of the full one.
func (w *aging) join() {
	ctx := w.t.Context()
	var file bytes.Buffer
	source := w.pruned.view()
	w.must(snapshot.Write(ctx, &file, source))

	st := store.NewMemory(fsm.Series()...)
	importing, err := snapshot.Import(ctx, st, w.cfg, &file)
	w.must(err)
	w.must(snapshot.Feed(ctx, importing, source.Ledger(), quiet), w.joined.m.Close())
	w.joined = w.replicaOn(st)
	if first, _ := source.Ledger().First(); first > 0 {
		w.seen["join of a pruned ledger"]++
	}

	sessions, err := w.view().Sessions("", 1000)
	w.must(err)
	for _, want := range sessions {
		if got := w.joined.proven(w.joined.m.ProveSealed(want.ID)); got.Last != want.Last {
			w.t.Fatalf("the joined replica proves %+v, want %+v", got, want)
		}
		_, err := w.joined.view().History(want.ID, 0, 3)
		w.must(err)
	}
}

// checkSize checks the stores, and that a pruned one holds little besides the state and the documents.
func (w *aging) checkSize() {
	for _, replica := range []*rig{w.pruned, w.joined, w.follower} {
		w.must(fsm.Check(w.t.Context(), replica.st, w.cfg, quiet))
	}

	var window, lasting int
	for _, record := range storetest.Records(w.t, w.pruned.st, nil, nil) {
		if bytes.ContainsAny(record.Key[:1], "STBF") {
			lasting += len(record.Key) + len(record.Value)
		} else {
			window += len(record.Key) + len(record.Value)
		}
	}

	w.t.Logf("%d entries; pruned they take %d KB, and lasting records %d KB", w.size(), window/1000, lasting/1000)
	if window > 1_500_000 {
		w.t.Errorf("the pruned ledger takes %d bytes, want at most 1.5 MB at any age", window)
	}
}

// mostlyRecent draws from a list whose newest items come last.
func mostlyRecent[T any](dice *rand.Rand, list []T) T {
	return list[len(list)-1-dice.IntN(min(len(list), 2<<dice.IntN(10)))]
}

func (w *aging) draw() *pci.Envelope {
	agent := w.agents[w.dice.IntN(2)]
	id := fmt.Sprint("s", w.dice.IntN(1<<w.dice.IntN(7)))
	switch n := w.dice.IntN(1000); {
	case n < 80:
		return mostlyRecent(w.dice, w.sent)
	case n < 120:
		reuseNonce := func(d *pci.Draft) { d.Nonce = [32]byte{byte(n % 3)} }
		return agent.Sign(action.SessionOpen, open(fmt.Sprint("once", w.index)), "", reuseNonce)
	case n < 150:
		return w.op.Sign(action.ApprovalGrant, approvalData(agent.AgentID, n%3, w.now+20*oneDay, n%2 == 0), "")
	case n < 160:
		return agent.Sign(action.PatternElevate, elevated("name", fmt.Sprint("p", n)), "")
	case n < 170:
		return agent.Sign(action.MarketIssue, inMarket("resource", "cpu", "quantity", 1, "price_micro", 5*credit), "")
	case n < 175:
		return w.op.Sign(action.AttachmentErase, inMarket("session", id), "")
	case n < 180 || len(w.memories) == 0:
		return agent.Sign(action.MemoryStore, note("person", fmt.Sprint(w.index)), "")
	case n < 185:
		return forget(w.op, mostlyRecent(w.dice, w.memories))
	default:
		return w.drawStep(agent, id)
	}
}

func (w *aging) drawStep(agent *fsmtest.Sender, id string) *pci.Envelope {
	n := w.dice.IntN(100)
	heads := w.heads[id]
	branch := map[string]any{"session": id, "name": "b"}
	current, err := fsm.Query(w.m, func(v *fsm.View) (*fsm.SessionState, error) { return v.Session(id) })
	if err != nil && len(heads) > 0 && n%3 == 0 {
		w.seen["step of an expired session"]++
		return agent.Sign(action.SessionBranch, branch, heads[len(heads)-1])
	}
	if err != nil || len(current.Tips) == 0 || n < 2 {
		return w.agents[0].Sign(action.SessionOpen, open(id, "bob"), "")
	}

	tip, other := mostlyRecent(w.dice, current.Tips), mostlyRecent(w.dice, current.Tips)
	head := tip.Hash.String()
	successors := tip.State.Successors()
	next := successors[w.dice.IntN(len(successors))]
	wouldEnd := next == session.Terminated && len(current.Tips) == 1
	switch {
	case n < 10:
		return agent.Sign(action.SessionBranch, branch, head)
	case n < 33 && other != tip:
		merge := map[string]any{"session": id, "heads": []any{head, other.Hash.String()}}
		return agent.Sign(action.SessionMerge, merge, head)
	case n < 45, wouldEnd && n%10 > 0:
		rollback := map[string]any{"session": id, "ancestor": mostlyRecent(w.dice, heads), "reason": "undo"}
		return agent.Sign(action.SessionRollback, rollback, head)
	case next == session.Computing && n%2 == 0:
		return discard(agent, id, head, callID(n%3))
	default:
		return agent.Sign(action.SessionTransition, to(id, next.String(), "reason", "again"), head)
	}
}
