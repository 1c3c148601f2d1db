package fsm_test

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

func TestProveSealed(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	if _, err := r.Machine.ProveSealed("s"); !errors.Is(err, fsm.ErrNoCheckpoint) {
		t.Fatalf("before a seal: %v", err)
	}

	a := r.RegisterAgent("alice")
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	unsigned := r.Apply(fsm.EncodeSeal()).Checkpoint
	r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", "active"), head)) // the state moves on
	p, err := r.Machine.ProveSealed("s")
	if s := verifySessionProof(r, p, err); p.Checkpoint.State != unsigned.State || s.ID != "s" || s.Tips[0].Hash.String() != head {
		t.Fatalf("proof of the tip: %+v of %+v", p, s)
	}
	if _, err := r.Machine.ProveSealed("t"); !errors.Is(err, fsm.ErrNotFound) {
		t.Fatalf("proof of a session that there is not: %v", err)
	}
	if again := r.Apply(fsm.EncodeSeal()).Checkpoint; again == nil || again.State == unsigned.State || again.Number != 1 {
		t.Fatalf("the next seal: %+v", again)
	}
	if idle := r.Apply(fsm.EncodeSeal()).Checkpoint; idle != nil {
		t.Fatalf("a seal of nothing: %+v", idle)
	}
}

// verifySessionProof verifies a session's proof, and returns the session.
func verifySessionProof(r *fsmrig.Rig, p *entry.SessionProof, err error) *session.Session {
	r.T.Helper()
	if err != nil {
		r.T.Fatal(err)
	}

	e, err := r.View().Entry(p.Index)
	if err != nil {
		r.T.Fatal(err)
	}

	s, err := p.Verify(p.Checkpoint.State, p.Checkpoint.Size, e)
	if err != nil {
		r.T.Fatal(err)
	}
	return s
}

// stepAndSeal advances session s and seals. It returns the checkpoint and the sealed head.
func stepAndSeal(r *fsmrig.Rig, a *fsmtest.Sender, head string, state string) (*entry.UnsignedCheckpoint, string) {
	r.T.Helper()
	head = r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", state), head)).Head
	return r.Apply(fsm.EncodeSeal()).Checkpoint, head
}

// wantCertifiedTip checks that the certified state can be proven, and that it belongs to a checkpoint.
func wantCertifiedTip(r *fsmrig.Rig, unsigned *entry.UnsignedCheckpoint, head string) {
	r.T.Helper()
	p, err := r.Machine.ProveCertified("s")
	if s := verifySessionProof(r, p, err); p.Checkpoint != *unsigned || s.Tips[0].Hash.String() != head {
		r.T.Fatalf("proof against seal %+v of %+v, want seal %+v and tip %s", p.Checkpoint, s, unsigned, head)
	}
	if _, err := r.View().Certificate(p.Checkpoint.Number); err != nil {
		r.T.Fatalf("the state of seal %d is told to be certified: %v", p.Checkpoint.Number, err)
	}
}

func TestProveCertified(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	var checkpoints []*entry.UnsignedCheckpoint
	var heads []string
	for _, state := range []string{"active", "computing", "validated", "committed"} {
		unsigned, next := stepAndSeal(r, a, head, state)
		checkpoints = append(checkpoints, unsigned)
		heads = append(heads, next)
		head = next
	}

	if _, err := r.Machine.ProveCertified("s"); !errors.Is(err, fsm.ErrNoCheckpoint) {
		t.Fatalf("before a certificate: %v", err)
	}

	r.Apply(r.Fed.Certify(checkpoints[1])) // passes over the first
	wantCertifiedTip(r, checkpoints[1], heads[1])
	r.Apply(r.Fed.Certify(checkpoints[0])) // too late
	wantCertifiedTip(r, checkpoints[1], heads[1])
	r.Apply(r.Fed.Certify(checkpoints[3]))
	wantCertifiedTip(r, checkpoints[3], heads[3])
	unsigned, next := stepAndSeal(r, a, head, "active")
	wantCertifiedTip(r, checkpoints[3], heads[3]) // the new one waits
	r.Apply(r.Fed.Certify(unsigned))
	wantCertifiedTip(r, unsigned, next)
}

// TestProveCertified_AfterRestart: the certified state is available if nothing has changed since its checkpoint.
func TestProveCertified_AfterRestart(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	opened := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	unsigned, head := stepAndSeal(r, a, opened, "active")
	again := func() {
		t.Helper()
		if err := r.Machine.Close(); err != nil {
			t.Fatal(err)
		}
		r.OpenMachine()
	}

	again()
	if _, err := r.Machine.ProveCertified("s"); !errors.Is(err, fsm.ErrNoCheckpoint) {
		t.Fatalf("an uncertified seal was taken: %v", err)
	}

	r.Apply(r.Fed.Certify(unsigned))
	wantCertifiedTip(r, unsigned, head)
	again()
	wantCertifiedTip(r, unsigned, head)
	head = r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", "computing"), head)).Head
	wantCertifiedTip(r, unsigned, sealedHead(r, unsigned))
	again()
	if _, err := r.Machine.ProveCertified("s"); !errors.Is(err, fsm.ErrNoCheckpoint) {
		t.Fatalf("the state has moved on since: %v", err)
	}

	unsigned, head = stepAndSeal(r, a, head, "validated")
	r.Apply(r.Fed.Certify(unsigned))
	wantCertifiedTip(r, unsigned, head)
}

// sealedHead is the head of session s that the last entry below a checkpoint made.
func sealedHead(r *fsmrig.Rig, s *entry.UnsignedCheckpoint) string {
	r.T.Helper()
	e, err := r.View().Entry(s.Size - 1)
	if err != nil {
		r.T.Fatal(err)
	}
	return e.Outcome.Head
}

// TestProveCertified_WhenSealFollowsInSameCall: a lagging voter applies a certificate and the next checkpoint in one
// call.
func TestProveCertified_WhenSealFollowsInSameCall(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	unsigned, head := stepAndSeal(r, a, head, "active")
	r.Apply(r.Fed.Certify(unsigned))
	var checkpoints []*entry.UnsignedCheckpoint
	var heads []string
	for _, state := range []string{"suspended", "resumed", "active", "suspended"} {
		unsigned, next := stepAndSeal(r, a, head, state)
		checkpoints = append(checkpoints, unsigned)
		heads = append(heads, next)
		head = next
	}

	r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", "resumed"), head))
	if res := r.ApplyBatch(r.Fed.Certify(checkpoints[0]), fsm.EncodeSeal()); res[1].Checkpoint == nil {
		t.Fatal("no seal was made")
	}
	wantCertifiedTip(r, checkpoints[0], heads[0])
}

// TestProveCertified_ConcurrentWithSealing: readers make proofs while the state is sealed and certified. Close waits
// for them.
func TestProveCertified_ConcurrentWithSealing(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	unsigned, head := stepAndSeal(r, a, head, "active")
	r.Apply(r.Fed.Certify(unsigned))
	prove := func() error {
		p, err := r.Machine.ProveCertified("s")
		if err != nil {
			return err
		}
		e, err := readEntry(r, p.Index)
		if err == nil {
			_, err = p.Verify(p.Checkpoint.State, p.Checkpoint.Size, e)
		}
		return err
	}

	// Each round has its own readers, so the number of proofs does not depend on the scheduler.
	var readers sync.WaitGroup
	for n := range 60 {
		for range 4 {
			readers.Go(func() {
				if err := errors.Join(prove(), prove()); err != nil {
					t.Error(err)
				}
			})
		}
		unsigned, head = stepAndSeal(r, a, head, []string{"suspended", "resumed", "active"}[n%3])
		r.Apply(r.Fed.Certify(unsigned))
		readers.Wait()
	}

	for range 4 {
		readers.Go(func() {
			_, err := r.Machine.ProveCertified("s")
			for err == nil {
				_, err = r.Machine.ProveCertified("s")
			}
			if !errors.Is(err, fsm.ErrNoCheckpoint) {
				t.Errorf("during Close: %v", err)
			}
		})
	}

	if err := r.Machine.Close(); err != nil {
		t.Error(err)
	}
	if _, err := r.Machine.ProveSealed("s"); !errors.Is(err, fsm.ErrNoCheckpoint) {
		t.Errorf("after Close: %v", err)
	}
	readers.Wait()
}

// snapshotCountingStore counts the snapshots that are open.
type snapshotCountingStore struct {
	store.Store
	open atomic.Int64
}

type countedSnapshot struct {
	store.Snapshot
	of *snapshotCountingStore
}

func (s *snapshotCountingStore) Snapshot() (store.Snapshot, error) {
	snap, err := s.Store.Snapshot()
	s.open.Add(1)
	return &countedSnapshot{snap, s}, err
}

func (s *countedSnapshot) Close() error {
	s.of.open.Add(-1)
	return s.Snapshot.Close()
}

// TestSealedStates_AreBounded: a replica that receives no certificate keeps no more sealed states than any other.
func TestSealedStates_AreBounded(t *testing.T) {
	fed := fsmtest.New(1, 3)
	r := fsmrig.New(t, fed)
	a := r.RegisterAgent("alice")
	counted := &snapshotCountingStore{Store: store.NewMemory()}
	m, err := fsm.Open(counted, fsm.Config{Region: "a", Own: fed.Document})
	if err != nil {
		t.Fatal(err)
	}

	head := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), "")).Head
	next := func(action string, data map[string]any) *entry.UnsignedCheckpoint {
		t.Helper()
		head = r.SubmitExpect(pci.Success, a.Sign(action, data, head)).Head
		unsigned := r.Apply(fsm.EncodeSeal()).Checkpoint
		r.Apply(r.Fed.Certify(unsigned))
		entries, err := r.View().Ledger().Entries(m.Size(), unsigned.Size, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(m.ApplyEntries(entries), m.ApplyCheckpoint(unsigned)); err != nil {
			t.Fatal(err)
		}
		return unsigned
	}

	var unsigned *entry.UnsignedCheckpoint
	for n := range 4 * fsm.UncertifiedCheckpointsMax {
		unsigned = next("session.branch", map[string]any{"session": "s", "name": "b"})
		if want := int64(min(n+1, fsm.UncertifiedCheckpointsMax+1)); counted.open.Load() != want {
			t.Fatalf("after %d seals %d states are kept, want %d", n+1, counted.open.Load(), want)
		}
	}

	_, signed, err := fsmrig.CoveringCertificate(r.View(), unsigned.Size-1)
	if err != nil {
		t.Fatal(err)
	}
	if res, err := m.ApplyCertificate(signed); err != nil || !res.Accepted() || counted.open.Load() != 1 {
		t.Fatalf("%+v, %v: %d states are kept once the last is certified", res, err, counted.open.Load())
	}

	certified, err := m.ProveCertified("s")
	if err != nil {
		t.Fatal(err)
	}

	for range 2 * fsm.UncertifiedCheckpointsMax {
		next("session.branch", map[string]any{"session": "s", "name": "b"})
	}

	p, err := m.ProveCertified("s")
	if err != nil || p.Checkpoint != certified.Checkpoint || counted.open.Load() != fsm.UncertifiedCheckpointsMax+1 {
		t.Fatalf("the certified state is %+v (%v), with %d kept", p, err, counted.open.Load())
	}
	if err := errors.Join(m.Close(), counted.Close()); err != nil {
		t.Fatal(err)
	}
}
