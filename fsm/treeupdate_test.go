package fsm_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
)

// TestManyChangesAtOnce: a seal updates the tree differently if it covers many changes. The result must equal that of
// many small seals, and that computed from the state.
func TestManyChangesAtOnce(t *testing.T) {
	const agents = 2120 // each has two records, and a command registers 512
	fed := fsmtest.New(1, 3)
	rare, often := newRig(t, fed), newRig(t, fed)
	root := func(r *rig) [32]byte {
		s, err := r.m.StateRoot()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}

	submit := func(r *rig, envs []*pci.Envelope) {
		var commands [][]byte
		for some := range slices.Chunk(envs, 512) {
			commands = append(commands, fsm.EncodeProofs(r.now, canonical(some)))
		}

		for _, res := range r.together(commands...) {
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

	operator := fed.Operator("a", rare.now)
	var known []*fsmtest.Sender
	var register, opened []*pci.Envelope
	for i := range agents {
		known = append(known, fed.Agent(fmt.Sprintf("agent-%d", i), rare.now))
		register = append(register, operator.Register("a", known[i]))
	}

	both(register)
	for i, a := range known {
		opened = append(opened, a.Sign("session.open", open(fmt.Sprint("s", i)), ""))
	}

	both(opened)
	rare.sealed()
	rare.checked()
}

func canonical(envs []*pci.Envelope) [][]byte {
	texts := make([][]byte, len(envs))
	for i, e := range envs {
		texts[i] = e.Canonical()
	}
	return texts
}

// TestSealsWithinACall: the grouping of commands into calls changes neither seals nor state. After a seal, no change is
// pending.
func TestSealsWithinACall(t *testing.T) {
	for _, proofs := range []int{20, 500} { // fewer and more than may wait
		fed := fsmtest.New(1, 3, fsmtest.OpenRegistration)
		together, apart := newRig(t, fed), newRig(t, fed)
		agent, opened := fed.Agent("alice", start), 0
		command := func() []byte {
			envs := make([]*pci.Envelope, proofs)
			for i := range envs {
				opened++
				envs[i] = agent.Sign("session.open", open(fmt.Sprint("s", opened)), "")
			}
			return fsm.EncodeProofs(start, canonical(envs))
		}

		for _, commands := range [][][]byte{{command(), fsm.EncodeSeal()}, {command(), fsm.EncodeSeal(), command()}} {
			in := together.together(commands...)[1].Seal
			if waits := together.count([]byte("P")); len(commands) == 2 && waits > 0 {
				t.Errorf("%d records that a seal covers wait to be covered", waits)
			}

			apart.apply(commands[0])
			alone := apart.apply(commands[1]).Seal
			if len(commands) > 2 {
				apart.apply(commands[2])
			}
			if in == nil || string(in.Body()) != string(alone.Body()) {
				t.Fatalf("in one call the seal is %+v, in calls of their own %+v", in, alone)
			}
		}

		together.open()
		one, err := together.m.StateRoot()
		if err != nil {
			t.Fatal(err)
		}
		if other, err := apart.m.StateRoot(); err != nil || one != other {
			t.Errorf("the state is %x after few calls, %x after many: %v", one, other, err)
		}
		together.checked()
	}
}
