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
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

var agingDays = flag.Int("days", 150, "how long TestHorizon_ReplicasAgreeOverManyDays runs; 3650 are ten years")

// agingRun drives four replicas. The full one keeps everything, one prunes and restarts, and one joins again and again
// by state sync. These apply the same commands. The follower executes the entries in batches of its own, and prunes
// too.
type agingRun struct {
	*fsmrig.Rig              // the full one
	pruned, joined, follower *fsmrig.Rig

	cfg      fsm.Config
	rng      *rand.Rand
	op       *fsmtest.Sender
	agents   []*fsmtest.Sender
	heads    map[string][]string // by session, including expired ones
	sent     []*pci.Envelope
	memories []string
	seen     map[string]int
}

func TestHorizon_ReplicasAgreeOverManyDays(t *testing.T) {
	for _, historyDays := range []int64{2, 30}[:check.ByTier(1, 2)] {
		t.Run(fmt.Sprint(historyDays, " days"), func(t *testing.T) {
			run := newAgingRun(t, historyDays)
			for range *agingDays {
				run.runDay()
			}
			run.checkSize()

			t.Log(run.seen)
			for _, event := range []string{
				"join of a pruned ledger", "restart", "document", "repeated", "step of an expired session",
				pci.RejectTimestampStale.String(), action.SessionRollback, action.SessionMerge, action.MemoryForget,
			} {
				if run.seen[event] == 0 {
					t.Errorf("the run had no %s", event)
				}
			}
		})
	}
}

func newAgingRun(t *testing.T, historyDays int64) *agingRun {
	fed := fsmtest.New(1, 3, fsmtest.Lenient, fsmtest.Market, fsmtest.Rules, func(d *federation.Document) {
		d.Constitution.Limits.HistoryDays = historyDays
	})
	run := &agingRun{
		Rig:   fsmrig.New(t, fed),
		cfg:   fsm.Config{Region: "a", Own: fed.Document},
		rng:   rand.New(rand.NewPCG(uint64(historyDays), 0)),
		op:    fed.Operator("a", fsmrig.Start),
		heads: map[string][]string{},
		seen:  map[string]int{},
	}
	run.cfg.Document = func([32]byte) ([]byte, bool) { return run.Fed.Document.Canonical(), true }
	for _, instance := range []**fsmrig.Rig{&run.pruned, &run.joined, &run.follower} {
		*instance = run.openReplica(store.NewMemory(fsm.Series()...))
		(*instance).Apply(fsm.EncodeGenesis(fsmrig.Start, fed.Document.Canonical()))
	}

	for _, id := range []string{"alice", "bob"} {
		agent := fed.Agent(id, fsmrig.Start)
		run.agents = append(run.agents, agent)
		funds := fsmrig.RegionData("to", "owner-of-"+id, "amount_micro", 100_000*fsmrig.Credit)
		run.submitToAll(run.op.Register("a", agent), run.op.Sign(action.MarketPay, funds, ""))
	}
	return run
}

func (run *agingRun) must(errs ...error) {
	run.T.Helper()
	if err := errors.Join(errs...); err != nil {
		run.T.Fatalf("at entry %d: %v", run.Size(), err)
	}
}

func (run *agingRun) openReplica(st store.Store) *fsmrig.Rig {
	m, err := fsm.Open(st, run.cfg)
	run.must(err)
	applied, _ := m.AppliedIndex()
	return &fsmrig.Rig{T: run.T, Store: st, Machine: m, Index: applied}
}

func (run *agingRun) runDay() {
	for range 2 {
		run.SetClocks(run.Now+fsmrig.Day/4+run.rng.Int64N(fsmrig.Day/2), run.op, run.agents[0], run.agents[1])
		for range 1 + run.rng.IntN(4) {
			run.submitToAll(run.drawProof(), run.drawProof())
		}
	}
	if run.rng.IntN(50) == 0 {
		run.changeNonceWindow()
	}

	run.sealAndPrune()
	switch run.rng.IntN(20) {
	case 0:
		run.joinByStateSync()
	case 1:
		run.must(run.pruned.Machine.Close())
		run.pruned = run.openReplica(run.pruned.Store)
		run.seen["restart"]++
	}
}

func (run *agingRun) applyToAll(command []byte) fsm.Result {
	want := run.Apply(command)
	for name, instance := range map[string]*fsmrig.Rig{"pruned": run.pruned, "joined": run.joined} {
		if got := instance.Apply(command); !reflect.DeepEqual(got, want) {
			run.T.Fatalf("the %s replica gives %+v, want %+v", name, got, want)
		}
	}
	return want
}

func (run *agingRun) submitToAll(proofs ...*pci.Envelope) {
	run.sent = append(run.sent, proofs...)
	for _, receipt := range run.applyToAll(fsm.EncodeProofs(run.Now, canonicalProofs(proofs))).Receipts {
		switch {
		case receipt.Repeated:
			run.seen["repeated"]++
		case !receipt.Accepted():
			run.seen[receipt.Code.String()]++
		case receipt.Action == action.MemoryStore:
			run.memories = append(run.memories, fmt.Sprintf("%x", receipt.Digest))
		default:
			run.seen[receipt.Action]++
			run.heads[receipt.Session] = append(run.heads[receipt.Session], receipt.Head)
		}
	}
}

func (run *agingRun) changeNonceWindow() {
	window := []int64{300_000, fsmrig.Day}[run.rng.IntN(2)]
	run.Fed = run.Fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.NonceWindowMillis = window })
	proof := run.op.Sign(action.FederationAdopt, run.Fed.Adopts(), "")
	if run.applyToAll(fsm.EncodeAdopt(run.Now, proof.Canonical(), run.Fed.Document.Canonical())).Receipts[0].Accepted() {
		run.seen["document"]++
	}

	for _, sender := range append(run.agents, run.op) {
		sender.Follow(run.Fed.Document)
	}
}

// sealAndPrune compares the checkpoints of all four replicas.
func (run *agingRun) sealAndPrune() {
	unsigned := run.applyToAll(fsm.EncodeSeal()).Checkpoint
	if unsigned == nil {
		return
	}

	entries, err := ledger.View{Reader: run.Store}.Entries(run.follower.Size(), unsigned.Size, 1<<30)
	run.must(err, run.follower.Machine.ApplyEntries(entries), run.follower.Machine.ApplyCheckpoint(unsigned))

	certificate := run.Fed.Certify(unsigned)
	run.applyToAll(certificate)
	run.follower.Apply(certificate)
	run.must(run.pruned.Machine.Prune(run.T.Context(), unsigned.Size), run.follower.Machine.Prune(run.T.Context(), unsigned.Size))
}

// joinByStateSync replaces the joined replica, and checks that it proves the sessions of the full one.
func (run *agingRun) joinByStateSync() {
	ctx := run.T.Context()
	var file bytes.Buffer
	source := run.pruned.View()
	run.must(snapshot.Write(ctx, &file, source))

	st := store.NewMemory(fsm.Series()...)
	importing, err := snapshot.Import(ctx, st, run.cfg, &file)
	run.must(err)
	run.must(snapshot.Feed(ctx, importing, source.Ledger(), fsmrig.NoProgress), run.joined.Machine.Close())
	run.joined = run.openReplica(st)
	if first, _ := source.Ledger().First(); first > 0 {
		run.seen["join of a pruned ledger"]++
	}

	sessions, err := run.View().Sessions("", 1000)
	run.must(err)
	for _, want := range sessions {
		proof, err := run.joined.Machine.ProveSealed(want.ID)
		if got := verifySessionProof(run.joined, proof, err); got.Last != want.Last {
			run.T.Fatalf("the joined replica proves %+v, want %+v", got, want)
		}
		_, err = run.joined.View().History(want.ID, 0, 3)
		run.must(err)
	}
}

// checkSize checks the stores, and that a pruned one holds little besides the state and the documents.
func (run *agingRun) checkSize() {
	for _, instance := range []*fsmrig.Rig{run.pruned, run.joined, run.follower} {
		run.must(fsm.Check(run.T.Context(), instance.Store, run.cfg, fsmrig.NoProgress))
	}

	var window, lasting int
	for _, record := range storetest.Records(run.T, run.pruned.Store, nil, nil) {
		if bytes.ContainsAny(record.Key[:1], "STBF") {
			lasting += len(record.Key) + len(record.Value)
		} else {
			window += len(record.Key) + len(record.Value)
		}
	}

	run.T.Logf("%d entries; pruned they take %d KB, and lasting records %d KB", run.Size(), window/1000, lasting/1000)
	if window > 1_500_000 {
		run.T.Errorf("the pruned ledger takes %d bytes, want at most 1.5 MB at any age", window)
	}
}

// drawRecent draws from a list whose latest items come last.
func drawRecent[T any](rng *rand.Rand, list []T) T {
	return list[len(list)-1-rng.IntN(min(len(list), 2<<rng.IntN(10)))]
}

func (run *agingRun) drawProof() *pci.Envelope {
	agent := run.agents[run.rng.IntN(2)]
	id := fmt.Sprint("s", run.rng.IntN(1<<run.rng.IntN(7)))
	switch n := run.rng.IntN(1000); {
	case n < 80:
		return drawRecent(run.rng, run.sent)
	case n < 120:
		reuseNonce := func(d *pci.Draft) { d.Nonce = [32]byte{byte(n % 3)} }
		return agent.Sign(action.SessionOpen, fsmrig.OpenData(fmt.Sprint("once", run.Index)), "", reuseNonce)
	case n < 150:
		return run.op.Sign(action.ApprovalGrant, fsmrig.ApprovalData(agent.AgentID, n%3, run.Now+20*fsmrig.Day, n%2 == 0), "")
	case n < 160:
		return agent.Sign(action.PatternElevate, fsmrig.PatternData("name", fmt.Sprint("p", n)), "")
	case n < 170:
		return agent.Sign(action.MarketIssue, fsmrig.RegionData("resource", "cpu", "quantity", 1, "price_micro", 5*fsmrig.Credit), "")
	case n < 175:
		return run.op.Sign(action.AttachmentErase, fsmrig.RegionData("session", id), "")
	case n < 180 || len(run.memories) == 0:
		return agent.Sign(action.MemoryStore, fsmrig.MemoryData("person", fmt.Sprint(run.Index)), "")
	case n < 185:
		return fsmrig.ForgetProof(run.op, drawRecent(run.rng, run.memories))
	default:
		return run.drawStep(agent, id)
	}
}

func (run *agingRun) drawStep(agent *fsmtest.Sender, id string) *pci.Envelope {
	n := run.rng.IntN(100)
	heads := run.heads[id]
	branch := map[string]any{"session": id, "name": "b"}
	current, err := fsm.Query(run.Machine, func(v *fsm.View) (*fsm.SessionState, error) { return v.Session(id) })
	if err != nil && len(heads) > 0 && n%3 == 0 {
		run.seen["step of an expired session"]++
		return agent.Sign(action.SessionBranch, branch, heads[len(heads)-1])
	}
	if err != nil || len(current.Tips) == 0 || n < 2 {
		return run.agents[0].Sign(action.SessionOpen, fsmrig.OpenData(id, "bob"), "")
	}

	tip, other := drawRecent(run.rng, current.Tips), drawRecent(run.rng, current.Tips)
	head := tip.Hash.String()
	successors := tip.State.Successors()
	next := successors[run.rng.IntN(len(successors))]
	wouldEnd := next == session.Terminated && len(current.Tips) == 1
	switch {
	case n < 10:
		return agent.Sign(action.SessionBranch, branch, head)
	case n < 33 && other != tip:
		merge := map[string]any{"session": id, "heads": []any{head, other.Hash.String()}}
		return agent.Sign(action.SessionMerge, merge, head)
	case n < 45, wouldEnd && n%10 > 0:
		rollback := map[string]any{"session": id, "ancestor": drawRecent(run.rng, heads), "reason": "undo"}
		return agent.Sign(action.SessionRollback, rollback, head)
	case next == session.Computing && n%2 == 0:
		return fsmrig.DiscardEditsProof(agent, id, head, fsmrig.CallID(n%3))
	default:
		return agent.Sign(action.SessionTransition, fsmtest.Transition(id, next.String(), "reason", "again"), head)
	}
}
