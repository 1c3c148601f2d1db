package fsm_test

import (
	"bytes"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	agentwork "github.com/bizra/bizra/test/kit/workload"
)

// TestApply_ReusesDecodedProofs: the leader's machine reuses the proofs that the leader has decoded, but only if they are
// exactly those of the command. Replicas that decode the command must get the same result.
func TestApply_ReusesDecodedProofs(t *testing.T) {
	const proofs = 64
	agent := fsmtest.New(1, 1, fsmtest.OpenRegistration).Agent("agent", Start)
	var right, wrong []*pci.Envelope
	var canonical [][]byte
	for i := range proofs {
		right = append(right, agent.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprint("s-", i)}, ""))
		wrong = append(wrong, agent.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprint("t-", i)}, ""))
		canonical = append(canonical, right[i].Canonical())
	}

	command := fsm.EncodeProofs(Start, canonical)
	apply := func(decoded []*pci.Envelope) (receipts []fsm.Receipt, allocations uint64) {
		r := New(t, fsmtest.New(1, 1, fsmtest.OpenRegistration))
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
	const sessions, steps, allocationsMax = 64, 4, 40
	r := New(t, fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration, fsmtest.Unlimited))
	agent := r.Fed.Agent("agent", Start)

	var receipts []fsm.Receipt
	for i := range sessions {
		receipts = append(receipts, r.SubmitExpect(pci.Success, agent.Sign("session.open", OpenData(fmt.Sprint("s", i)), "")))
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

// TestReplay_ComparesEveryByte damages the entry of a transition at each place. A mirror does not parse its outcome.
func TestReplay_ComparesEveryByte(t *testing.T) {
	r := New(t, fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration))
	agent := r.Fed.Agent("agent", Start)
	opened := r.SubmitExpect(pci.Success, agent.Sign("session.open", OpenData("s"), ""))
	step := agentwork.CallStep("s", 0, opened.Head)
	proof := agent.Sign(step.Action, step.Data, step.Head)
	r.SubmitExpect(pci.Success, proof)

	var entries [][]byte
	for index := range r.Size() {
		entry, err := readEntry(r, index)
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, entry.AppendCanonical(nil))
	}
	honest := entries[len(entries)-1]

	instance, err := fsm.Open(store.NewMemory(), fsm.Config{
		Region:   "a",
		Document: func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer instance.Close()
	if err := instance.ApplyEntries(entries[:len(entries)-1]); err != nil {
		t.Fatal(err)
	}

	execute := func(data []byte) error {
		parsed, err := entry.ParseForReplay(data)
		if err != nil {
			return err
		}
		return instance.ApplyParsed([]*entry.Entry{parsed}, [][]byte{data})
	}

	// The signature protects the envelope, and the time is the leader's choice.
	first := len(`{"envelope":`) + len(proof.Canonical())
	for at := first; at < bytes.LastIndex(honest, []byte(`"time":`)); at++ {
		flipped := slices.Concat(honest[:at], []byte{honest[at] ^ 1}, honest[at+1:])
		spaced := slices.Concat(honest[:at], []byte(" "), honest[at:])
		if execute(flipped) == nil || execute(spaced) == nil {
			t.Fatalf("the copy accepted damage before %s", honest[at:])
		}
	}

	if err := execute(honest); err != nil {
		t.Errorf("the copy refused the honest entry: %v", err)
	}
}
