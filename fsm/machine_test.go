package fsm_test

import (
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
	agentwork "github.com/bizra/bizra/test/kit/workload"
)

func TestMachine_StopsOnDocumentMismatch(t *testing.T) {
	fed, other := fsmtest.New(1, 3), fsmtest.New(1, 3, fsmtest.OpenRegistration)
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: "a", Own: fed.Document})
	if err != nil {
		t.Fatal(err)
	}

	_, err = m.Apply([]fsm.Command{{Index: 1, Term: 1, Data: fsm.EncodeGenesis(fsmrig.Start, other.Document.Canonical())}})
	if !errors.Is(err, fsm.ErrStop) || m.Size() != 0 {
		t.Fatalf("bootstrapped on another document: %v", err)
	}

	r := fsmrig.New(t, other)
	if _, err := fsm.Open(r.Store, fsm.Config{Region: "a", Own: fed.Document}); !errors.Is(err, fsm.ErrStop) {
		t.Fatalf("opened a state that goes by another document: %v", err)
	}
}

// A failed read must stop this replica. If it denied the proof instead, its outcome would differ from that of the
// other replicas.
func TestMachine_StopsOnFailedRead(t *testing.T) {
	for _, prefix := range []string{"Sagent/", "Skey/", "Sspent/", "Svoters", "Sreputation/", "N"} {
		r, counting := newCountingRig(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
		r.Submit(r.Fed.Agent("y", r.Now).Sign("session.open", fsmrig.OpenData("before"), ""))
		r.OpenMachine() // so that nothing is in memory
		counting.failPrefix = prefix
		_, err := r.Machine.Apply([]fsm.Command{{Index: r.Index + 1, Term: 1, Data: fsm.EncodeProofs(r.Now, [][]byte{
			r.Fed.Agent("x", r.Now).Sign("session.open", fsmrig.OpenData("s"), "").Canonical(),
		})}})
		if !errors.Is(err, fsm.ErrStop) || !errors.Is(err, errDisk) {
			t.Errorf("with reads of %s failing: %v", prefix, err)
		}
	}
}

func TestMachine_StopsOnUnknownCommand(t *testing.T) {
	for name, data := range map[string][]byte{
		"command version": append([]byte{2}, fsm.EncodeSeal()[1:]...),
		"empty":           {},
		"garbage":         {1, 0xff, 0x00},
		"kind":            {1, 0x84, 0x18, 0x63, 0x00, 0xf6, 0xf6},
		"too many proofs": fsm.EncodeProofs(0, make([][]byte, fsm.BatchProofsMax+1)),
		"extra analysis":  fsm.EncodeProofs(0, nil, &outcome.Analysis{}),
		// An array of the kind, the clock, no proofs, and a payload that is not CBOR.
		"analyses":      {1, 0x84, 1, 0x00, 0xf6, 0x41, 0xff},
		"vote":          {1, 0x84, 5, 0x00, 0xf6, 0x41, 0xff},
		"state version": {1, 0x84, 8, 0x00, 0xf6, 0x41, 0xff},
		"document step": {1, 0x84, 9, 0x00, 0xf6, 0x41, 0xff},
	} {
		r := fsmrig.New(t, fsmtest.New(1, 3))
		size := r.Size()
		_, err := r.Machine.Apply([]fsm.Command{{Index: 99, Term: 1, Data: data}})
		if !errors.Is(err, fsm.ErrStop) {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := r.Machine.Apply([]fsm.Command{{Index: 100, Term: 1, Data: fsm.EncodeSeal()}}); !errors.Is(err, fsm.ErrStop) {
			t.Errorf("%s: the machine went on: %v", name, err)
		}

		r.OpenMachine()
		if index, _ := r.Machine.AppliedIndex(); index != 1 || r.Size() != size {
			t.Errorf("%s: the store moved to index %d", name, index)
		}
	}
}

// Only a faulty leader proposes a malformed proof. It must neither stop the region nor affect the rest of the batch.
func TestApply_DeniesMalformedProof(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 1))
	valid := r.RegisterAgent("alice").Sign("session.open", fsmrig.OpenData("s"), "")
	command := fsm.EncodeProofs(r.Now, [][]byte{[]byte("{}"), valid.Canonical()})

	receipts := r.Apply(command).Receipts
	if receipts[0].Code != pci.RejectSchema || receipts[0].HasEntry || !receipts[1].Accepted() {
		t.Errorf("got %+v, want a denial without an entry, and an accepted proof", receipts)
	}
	if found, err := r.View().ReceiptsOf(command); err != nil || found[0].HasEntry || !found[1].HasEntry {
		t.Errorf("looked up %+v, %v; want only the second proof", found, err)
	}
}

// TestApply_IsIndependentOfBatching applies the same proofs one a command and all in
// one command, and gets the same ledger.
func TestApply_IsIndependentOfBatching(t *testing.T) {
	fed := fsmtest.New(1, 3)
	one, all := fsmrig.New(t, fed), fsmrig.New(t, fed)
	var envs []*pci.Envelope
	a, b := one.RegisterAgent("alice"), all.RegisterAgent("alice")
	for i := range 50 {
		envs = append(envs, a.Sign("session.open", fsmrig.OpenData(fmt.Sprintf("s%d", i%30)), ""))
		b.Sign("session.open", fsmrig.OpenData("x"), "")
	}

	for _, e := range envs {
		one.Submit(e)
	}

	all.Submit(envs...)
	x, err1 := one.Machine.StateRoot()
	y, err2 := all.Machine.StateRoot()
	if x != y || err1 != nil || err2 != nil {
		t.Fatalf("states %x, %x: %v, %v", x, y, err1, err2)
	}
}

// TestApply_ReusesDecodedProofs: the leader's machine reuses the proofs that the leader has decoded, but only if they
// are exactly those of the command. Replicas that decode the command must get the same result.
func TestApply_ReusesDecodedProofs(t *testing.T) {
	const proofs = 64
	agent := fsmtest.New(1, 1, fsmtest.OpenRegistration).Agent("agent", fsmrig.Start)
	var right, wrong []*pci.Envelope
	var canonical [][]byte
	for i := range proofs {
		right = append(right, agent.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprint("s-", i)}, ""))
		wrong = append(wrong, agent.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprint("t-", i)}, ""))
		canonical = append(canonical, right[i].Canonical())
	}

	command := fsm.EncodeProofs(fsmrig.Start, canonical)
	apply := func(decoded []*pci.Envelope) (receipts []fsm.Receipt, allocations uint64) {
		r := fsmrig.New(t, fsmtest.New(1, 1, fsmtest.OpenRegistration))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		results, err := r.Machine.Apply([]fsm.Command{{Index: r.Index + 1, Term: 1, Data: command, Decoded: decoded}})
		runtime.ReadMemStats(&after)
		if err != nil {
			t.Fatal(err)
		}
		return results[0].Receipts, after.Mallocs - before.Mallocs
	}

	want, decoding := apply(nil)
	for name, decoded := range map[string][]*pci.Envelope{
		"the command's own": right,
		"others":            wrong,
		"too few":           right[:1],
	} {
		got, allocations := apply(decoded)
		if !want[proofs-1].Accepted() || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: receipts differ from those of a machine that decodes the command", name)
		}
		if name == "the command's own" && allocations+2*proofs > decoding {
			t.Errorf("%d allocations, and %d where %d proofs are decoded: they were decoded again",
				allocations, decoding, proofs)
		}
	}
}

// TestTransitionAllocations uses many sessions in turn, as a busy region does. The count includes the store in memory.
func TestTransitionAllocations(t *testing.T) {
	const sessions, steps, allocationsMax = 64, 4, 66
	r := fsmrig.New(t, fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration, fsmtest.Unlimited))
	agent := r.Fed.Agent("agent", fsmrig.Start)

	var receipts []fsm.Receipt
	for i := range sessions {
		receipts = append(receipts, r.SubmitExpect(pci.Success, agent.Sign("session.open", fsmrig.OpenData(fmt.Sprint("s", i)), "")))
	}

	var allocations uint64
	for number := range steps {
		var proofs []*pci.Envelope
		for _, last := range receipts {
			step := agentwork.CallStep(last.Session, number, last.Head)
			proofs = append(proofs, agent.Sign(step.Action, step.Data, step.Head))
		}

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		receipts = r.Submit(proofs...)
		runtime.ReadMemStats(&after)
		allocations += after.Mallocs - before.Mallocs

		if !receipts[0].Accepted() {
			t.Fatalf("the transition got %q, want it accepted", receipts[0].Message())
		}
	}

	each := allocations / (sessions * steps)
	t.Logf("%d allocations for a transition", each)
	if each > allocationsMax {
		t.Errorf("want at most %d", allocationsMax)
	}
}

// TestCommitment_BulkUpdateMatchesIncrementalUpdates: a seal updates the tree differently if it covers many changes.
// The result must equal that of many small seals, and that computed from the state.
func TestCommitment_BulkUpdateMatchesIncrementalUpdates(t *testing.T) {
	const agents = 2120 // each has two records, and a command registers 512
	fed := fsmtest.New(1, 3)
	rare, often := fsmrig.New(t, fed), fsmrig.New(t, fed)
	root := func(r *fsmrig.Rig) [32]byte {
		s, err := r.Machine.StateRoot()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}

	submit := func(r *fsmrig.Rig, envs []*pci.Envelope) {
		var commands [][]byte
		for some := range slices.Chunk(envs, 512) {
			commands = append(commands, fsm.EncodeProofs(r.Now, canonicalProofs(some)))
		}

		for _, res := range r.ApplyBatch(commands...) {
			for _, rec := range res.Receipts {
				if rec.Code != pci.Success {
					t.Fatalf("a proof got %v (%s), want it accepted", rec.Code, rec.Reason)
				}
			}
		}
	}

	both := func(envs []*pci.Envelope) {
		submit(rare, envs)
		for some := range slices.Chunk(envs, 200) {
			submit(often, some)
			root(often)
		}
		if a, b := root(rare), root(often); a != b {
			t.Fatalf("many at once give %x, few at a time %x", a, b)
		}
	}

	operator := fed.Operator("a", rare.Now)
	var known []*fsmtest.Sender
	var register, opened []*pci.Envelope
	for i := range agents {
		known = append(known, fed.Agent(fmt.Sprintf("agent-%d", i), rare.Now))
		register = append(register, operator.Register("a", known[i]))
	}

	both(register)
	for i, a := range known[:check.ByTier(100, agents)] {
		opened = append(opened, a.Sign("session.open", fsmrig.OpenData(fmt.Sprint("s", i)), ""))
	}

	both(opened)
	rare.SealAndCertify()
	rare.MustPassFsck()
}

// TestCommitment_IsIndependentOfCommandGrouping: the grouping of commands into calls changes neither checkpoints nor
// state. After a checkpoint, no change is pending.
func TestCommitment_IsIndependentOfCommandGrouping(t *testing.T) {
	for _, proofs := range []int{20, 500} { // fewer and more than may wait
		fed := fsmtest.New(1, 3, fsmtest.OpenRegistration)
		batched, apart := fsmrig.New(t, fed), fsmrig.New(t, fed)
		agent, opened := fed.Agent("alice", fsmrig.Start), 0
		command := func() []byte {
			envs := make([]*pci.Envelope, proofs)
			for i := range envs {
				opened++
				envs[i] = agent.Sign("session.open", fsmrig.OpenData(fmt.Sprint("s", opened)), "")
			}
			return fsm.EncodeProofs(fsmrig.Start, canonicalProofs(envs))
		}

		for _, commands := range [][][]byte{{command(), fsm.EncodeSeal()}, {command(), fsm.EncodeSeal(), command()}} {
			in := batched.ApplyBatch(commands...)[1].Checkpoint
			if waits := batched.CountRecords([]byte("P")); len(commands) == 2 && waits > 0 {
				t.Errorf("%d records that a seal covers wait to be covered", waits)
			}

			apart.Apply(commands[0])
			alone := apart.Apply(commands[1]).Checkpoint
			if len(commands) > 2 {
				apart.Apply(commands[2])
			}
			if in == nil || string(in.Body()) != string(alone.Body()) {
				t.Fatalf("in one call the seal is %+v, in calls of their own %+v", in, alone)
			}
		}

		batched.OpenMachine()
		one, err := batched.Machine.StateRoot()
		if err != nil {
			t.Fatal(err)
		}
		if other, err := apart.Machine.StateRoot(); err != nil || one != other {
			t.Errorf("the state is %x after few calls, %x after many: %v", one, other, err)
		}
		batched.MustPassFsck()
	}
}

// FuzzApply gives the machine any command. The machine must apply it or stop with ErrStop, and its state must stay
// valid.
func FuzzApply(f *testing.F) {
	fed := fsmtest.New(1, 1, fsmtest.OpenRegistration)
	f.Add(fsm.EncodeSeal())
	f.Add(fsm.EncodeProofs(fsmrig.Start, [][]byte{fed.Agent("x", fsmrig.Start).Sign("session.open", fsmrig.OpenData("s"), "").Canonical()}))
	f.Add(fsm.EncodeProofs(fsmrig.Start, [][]byte{
		fed.Agent("x", fsmrig.Start).Sign("session.open", fsmrig.OpenData("s"), "").Canonical(),
		fed.Agent("x", fsmrig.Start).Sign("session.transition", fsmtest.Transition("s", "active"), strings.Repeat("0", 64)).Canonical(),
	}))
	f.Add(fsm.EncodeGenesis(fsmrig.Start, fed.Document.Canonical()))
	f.Add(fsm.EncodeRaiseVersion(fsmrig.Start, fsm.LatestStateVersion+1, "1.0.0"))
	next := fed.Next(fsmtest.Stricter)
	f.Add(fsm.EncodeAdopt(fsmrig.Start, fed.Operator("a", fsmrig.Start).Sign(action.FederationAdopt, next.Adopts(), "").Canonical(), next.Document.Canonical()))
	f.Add(fsm.EncodeDocumentStep(fsmrig.Start, &entry.DocumentStep{Step: entry.StepPrepare, Version: 2, Round: 1}, nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		r := fsmrig.New(t, fed)
		if _, err := r.Machine.Apply([]fsm.Command{{Index: 2, Term: 1, Data: data}}); err != nil && !errors.Is(err, fsm.ErrStop) {
			t.Fatal(err)
		}
		r.OpenMachine()
		if err := fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
			t.Fatal(err)
		}
	})
}
