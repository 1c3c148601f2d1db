package fsm_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
)

// countingStore counts reads, and fails those of one prefix.
type countingStore struct {
	store.Store
	gets, scans int
	failPrefix  string
}

var errDisk = errors.New("the disk is gone")

func (c *countingStore) Get(key []byte) ([]byte, error) {
	c.gets++
	if c.failPrefix != "" && strings.HasPrefix(string(key), c.failPrefix) {
		return nil, errDisk
	}
	return c.Store.Get(key)
}

func (c *countingStore) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	c.scans++
	if c.failPrefix != "" && strings.HasPrefix(string(lower), c.failPrefix) {
		return errDisk
	}
	return c.Store.Scan(lower, upper, visit)
}

func newCountingRig(t *testing.T, fed *fsmtest.Federation) (*Rig, *countingStore) {
	t.Helper()
	counting := &countingStore{Store: store.NewMemory()}
	r := &Rig{T: t, Fed: fed, Store: counting, Now: Start}
	r.OpenMachine()
	r.Apply(fsm.EncodeGenesis(r.Now, fed.Document.Canonical()))
	return r, counting
}

// A failed read must stop this replica. If it refused the proof instead, its outcome would differ from that of the
// other replicas.
func TestMachine_StopsOnFailedRead(t *testing.T) {
	for _, prefix := range []string{"Sagent/", "Skey/", "Sspent/", "Svoters", "Sreputation/", "N"} {
		r, counting := newCountingRig(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
		r.Submit(r.Fed.Agent("y", r.Now).Sign("session.open", OpenData("before"), ""))
		r.OpenMachine() // so that nothing is in memory
		counting.failPrefix = prefix
		_, err := r.Machine.Apply([]fsm.Command{{Index: r.Index + 1, Term: 1, Data: fsm.EncodeProofs(r.Now, [][]byte{
			r.Fed.Agent("x", r.Now).Sign("session.open", OpenData("s"), "").Canonical(),
		})}})
		if !errors.Is(err, fsm.ErrStop) || !errors.Is(err, errDisk) {
			t.Errorf("with reads of %s failing: %v", prefix, err)
		}
	}
}

// Undoing a peer's entries also undoes the document that they named. The next peer's first entry must be a genesis
// again.
func TestReplay_RollbackUndoesGenesis(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	r.RegisterAgent("alice")
	entries, err := r.View().Ledger().Entries(0, r.Size(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	m, err := fsm.Open(store.NewMemory(), fsm.Config{
		Region:   "a",
		Document: func([32]byte) ([]byte, bool) { return r.Fed.Document.Canonical(), true },
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := m.ApplyEntries([][]byte{entries[0], []byte("{}")}); err == nil || m.Size() != 0 {
		t.Fatalf("a bad entry was taken: %v", err)
	}

	first := strings.Replace(string(entries[1]), `"index":1`, `"index":0`, 1)
	if err := m.ApplyEntries([][]byte{[]byte(first)}); !errors.Is(err, fsm.ErrDiverged) || m.Size() != 0 {
		t.Errorf("a ledger without a genesis was begun: %v, %d entries", err, m.Size())
	}
	if err := m.ApplyEntries(entries); err != nil || m.Size() != 2 {
		t.Errorf("the true entries are refused: %v", err)
	}
}

func TestVoters_KeyCannotBecomeAgentKey(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	op := r.Operator()
	op.SignAndSubmit(pci.Success, "region.voter", map[string]any{
		"region": "a",
		"op":     "add",
		"node":   HexKey("new-voter"),
		"name":   "a-9",
	})

	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", RegisterData("y", HexKey("new-voter"), "acme")), "key-taken")
	op.SignAndSubmit(pci.Success, "region.voter", map[string]any{"region": "a", "op": "remove", "node": HexKey("new-voter")})
	WantReason(t, op.SignAndSubmit(pci.RejectInvariantFailed, "agent.register", RegisterData("y", HexKey("new-voter"), "acme")), "key-taken")
}

// This damage does not change the root of the commitment, or does not change the ledger.
func TestFsck_DetectsDamageBelowRoots(t *testing.T) {
	for _, prefix := range []string{"T", "R"} {
		r := New(t, fsmtest.New(1, 3))
		a := r.RegisterAgent("alice")
		for i := range 20 {
			r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData(fmt.Sprintf("s%d", i)), ""))
		}

		r.Apply(fsm.EncodeSeal())
		var err error
		all := r.Records(prefix)
		key, value := all[len(all)-1].Key, all[len(all)-1].Value
		value[len(value)-1] ^= 1
		if err := r.Store.Commit([]store.Write{{Key: key, Value: value}}); err != nil {
			t.Fatal(err)
		}
		if prefix == "R" {
			err = fsm.Check(context.Background(), r.Store, fsm.Config{Region: "a"}, NoProgress)
		} else {
			_, err = fsm.Rederive(context.Background(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, NoProgress)
		}

		if err == nil {
			t.Errorf("damage to %q is not found", key)
		}
	}
}

// The largest and the deepest envelopes become entries that can be read again.
func TestEntry_HoldsLargestAndDeepestEnvelopes(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s"), "")).Head
	deep := any(1)
	for range pci.DepthMax - 3 { // the envelope, its payload and the data are three
		deep = []any{deep}
	}

	step := func(input any) *pci.Envelope {
		return a.Sign("session.transition", fsmtest.Transition("s", "active", "reason", strings.Repeat("\x01", 1024), "input", input), head)
	}
	long := pci.EnvelopeBytesMax - len(step("").Canonical())
	for name, input := range map[string]any{
		"deepest": deep,
		"longest": strings.Repeat("x", long),
		"escaped": strings.Repeat("\u2028", long/6),
	} {
		env := step(input)
		if _, err := pci.DecodeCanonical(env.Canonical()); err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		first := r.Submit(env)[0]
		again := r.Submit(env)[0]
		if !first.HasEntry || !again.Repeated || again.Index != first.Index {
			t.Errorf("%s: %+v, again %+v", name, first, again)
		}
		if first.Code == pci.Success {
			head = r.SubmitExpect(pci.Success, a.Sign("session.rollback", map[string]any{"session": "s", "ancestor": head, "reason": strings.Repeat("\u2028", 341)}, first.Head)).Head
		}
	}

	if _, err := fsm.Rederive(t.Context(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, NoProgress); err != nil {
		t.Error(err)
	}
}

// Only RATE_LIMITED limits the number of refused rollbacks, so the cost of one must not grow with the session.
func TestRollback_ToNonAncestorHasBoundedCost(t *testing.T) {
	const steps = 256 // that are looked at
	r, counting := newCountingRig(t, fsmtest.New(1, 3, fsmtest.Lenient))
	a := r.RegisterAgent("alice")
	rec := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("s"), ""))
	other := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("t"), ""))
	var path []string
	for range 2 * steps / 3 {
		for _, state := range []string{"active", "suspended", "resumed"} {
			rec = r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", state), rec.Head))
			path = append(path, rec.Head)
		}
	}

	back := func(ancestor string) *pci.Envelope {
		return a.Sign("session.rollback", map[string]any{"session": "s", "ancestor": ancestor, "reason": "r"}, rec.Head)
	}
	for _, c := range []struct {
		name, ancestor string
		readsMax       int
	}{
		{"no node", fmt.Sprintf("%064x", 1), steps + 30},
		{"of another session", other.Head, steps + 30},
		{"the tip itself", rec.Head, 30},
		{"too far", path[0], steps + 30},
	} {
		before := counting.gets
		if got := r.SubmitExpect(pci.RejectInvariantFailed, back(c.ancestor)); got.Reason != session.ReasonNoAncestor {
			t.Errorf("%s: the rollback got the reason %s, want %s", c.name, got.Reason, session.ReasonNoAncestor)
		}
		if reads := counting.gets - before; reads > c.readsMax {
			t.Errorf("%s: %d reads, want at most %d", c.name, reads, c.readsMax)
		}
	}

	r.SubmitExpect(pci.Success, back(path[len(path)-steps]))
}
