package fsm_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
)

// TestHistory_PagesLongSession: a page has the right nodes wherever it begins and ends. Only every 64th node can be
// looked up.
func TestHistory_PagesLongSession(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	c := openChain(r.RegisterAgent("alice")).addCalls(70)
	for _, env := range c.proofs {
		r.SubmitExpect(pci.Success, env)
	}

	for _, from := range []int{0, 54, 55, 63, 64, 118, 128, 135, 141} {
		steps, err := r.View().History("s", int64(from), 10)
		want := c.proofs[from:min(from+10, len(c.proofs))]
		if err != nil || !slices.EqualFunc(steps, want, func(s fsm.Step, e *pci.Envelope) bool { return s.Hash.String() == headOf(e) }) {
			t.Errorf("the page from node %d is %v, %v", from, steps, err)
		}
	}

	r.MustPassFsck()
}

// An agent can try proofs until two of its heads begin with the same 8 bytes. That takes too long for a test, so this
// one changes a row.
func TestRollback_DistinguishesHeadsWithSamePrefix(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	root := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), ""))
	branch := func() fsm.Receipt {
		return r.SubmitExpect(pci.Success, a.Sign("session.branch", map[string]any{"session": "s", "name": "b"}, root.Head))
	}
	left := branch()
	right := branch()
	aside := branch()
	twin := r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", "active"), aside.Head))
	tip := r.SubmitExpect(pci.Success, a.Sign("session.merge", map[string]any{"session": "s", "heads": []any{left.Head, right.Head}}, left.Head))
	key := binary.BigEndian.AppendUint64([]byte("R"), uint64(twin.Index))
	sound, err := r.Store.Get(key)
	if err != nil {
		t.Fatal(err)
	}
	back := func(ancestor fsm.Receipt) *pci.Envelope {
		return a.Sign("session.rollback", map[string]any{"session": "s", "ancestor": ancestor.Head, "reason": "r"}, tip.Head)
	}
	for _, like := range []fsm.Receipt{left, right} {
		if err := r.Store.Commit([]store.Write{{Key: key, Value: slices.Concat(sound[:8], like.Digest[:8], sound[16:])}}); err != nil {
			t.Fatal(err)
		}
		r.OpenMachine()
		fsmrig.WantReason(t, r.SubmitExpect(pci.RejectInvariantFailed, back(aside)), session.ReasonNoAncestor)
	}
	r.SubmitExpect(pci.Success, back(right))

	// The check of a store finds a row that names another parent.
	other := slices.Concat(sound[:48], binary.BigEndian.AppendUint64(nil, uint64(left.Index)), sound[56:])
	if err := r.Store.Commit([]store.Write{{Key: key, Value: other}}); err != nil {
		t.Fatal(err)
	}
	if err := fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress); !errors.Is(err, fsm.ErrDiverged) || !strings.Contains(err.Error(), "parent") {
		t.Errorf("a row with another parent gives %v", err)
	}
}

// Only RATE_LIMITED limits the number of denied rollbacks, so the cost of one must not grow with the session.
func TestRollback_ToNonAncestorHasBoundedCost(t *testing.T) {
	const steps = 256 // that are looked at
	r, counting := newCountingRig(t, fsmtest.New(1, 3, fsmtest.Lenient))
	a := r.RegisterAgent("alice")
	rec := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), ""))
	other := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("t"), ""))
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
