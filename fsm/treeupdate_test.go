package fsm_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
)

// TestCommitment_BulkUpdateMatchesIncrementalUpdates: a seal updates the tree differently if it covers many changes. The result must equal that of
// many small seals, and that computed from the state.
func TestCommitment_BulkUpdateMatchesIncrementalUpdates(t *testing.T) {
	const agents = 2120 // each has two records, and a command registers 512
	fed := fsmtest.New(1, 3)
	rare, often := New(t, fed), New(t, fed)
	root := func(r *Rig) [32]byte {
		s, err := r.Machine.StateRoot()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}

	submit := func(r *Rig, envs []*pci.Envelope) {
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
	for i, a := range known {
		opened = append(opened, a.Sign("session.open", OpenData(fmt.Sprint("s", i)), ""))
	}

	both(opened)
	rare.SealAndCertify()
	rare.MustPassFsck()
}

func canonicalProofs(envs []*pci.Envelope) [][]byte {
	encoded := make([][]byte, len(envs))
	for i, e := range envs {
		encoded[i] = e.Canonical()
	}
	return encoded
}

// TestCommitment_IsIndependentOfCommandGrouping: the grouping of commands into calls changes neither seals nor state. After a seal, no change is
// pending.
func TestCommitment_IsIndependentOfCommandGrouping(t *testing.T) {
	for _, proofs := range []int{20, 500} { // fewer and more than may wait
		fed := fsmtest.New(1, 3, fsmtest.OpenRegistration)
		batched, apart := New(t, fed), New(t, fed)
		agent, opened := fed.Agent("alice", Start), 0
		command := func() []byte {
			envs := make([]*pci.Envelope, proofs)
			for i := range envs {
				opened++
				envs[i] = agent.Sign("session.open", OpenData(fmt.Sprint("s", opened)), "")
			}
			return fsm.EncodeProofs(Start, canonicalProofs(envs))
		}

		for _, commands := range [][][]byte{{command(), fsm.EncodeSeal()}, {command(), fsm.EncodeSeal(), command()}} {
			in := batched.ApplyBatch(commands...)[1].Seal
			if waits := batched.CountRecords([]byte("P")); len(commands) == 2 && waits > 0 {
				t.Errorf("%d records that a seal covers wait to be covered", waits)
			}

			apart.Apply(commands[0])
			alone := apart.Apply(commands[1]).Seal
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
