package fsm_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestSeal_DiscardsSupersededSeals(t *testing.T) {
	const perSecond, seconds = 200, 4

	r := testregion.NewShortHistory(t, "a")
	agent := r.Fed.Agent("alice", r.Now)
	var checkpoints []*entry.UnsignedCheckpoint
	for i := range fsm.RecentCheckpointsKept + seconds*perSecond {
		r.Now += 1000 / perSecond
		agent.NowMillis = r.Now
		r.Accept(agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": fmt.Sprint("s", i)}, ""))

		checkpoints = append(checkpoints, r.Seal())
		r.Apply(r.Fed.Certify(checkpoints[i]))
	}

	v := r.View()
	certificates, err := v.CertificatesFrom(0, len(checkpoints))
	check.NoError(t, err)
	if old := len(certificates) - fsm.RecentCheckpointsKept; old != seconds {
		t.Errorf("%d certificates remain of the first %d s, want one for each", old, seconds)
	}

	discarded := checkpoints[perSecond+perSecond/2]
	if _, err := v.CheckpointAt(discarded.Number); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("SealAt of a discarded seal returned %v, want ErrNotFound", err)
	}

	// Another checkpoint of that size would be taken for a fork.
	if _, err := v.CheckpointFrom(discarded.Size); !errors.Is(err, merkle.ErrPruned) {
		t.Errorf("SealFrom for a discarded seal returned %v, want ErrPruned", err)
	}
	if number, err := v.CheckpointCovering(discarded.Size); err != nil || number != certificates[1].Checkpoint.Number {
		t.Errorf("SealCovering returned %d, %v, want %d", number, err, certificates[1].Checkpoint.Number)
	}

	cfg := fsm.Config{Region: "a"}
	silent := func(string, int64, int64) {}
	check.NoError(t, fsm.Check(t.Context(), r.Store, cfg, silent))
	again, err := fsm.Rederive(t.Context(), r.Store, store.NewMemory(), cfg, silent)
	if err != nil || int(again.Checkpoints) != len(certificates) {
		t.Errorf("replay compared %d seals with error %v, want %d", again.Checkpoints, err, len(certificates))
	}

	for range 5 {
		r.CertifyNextDay(1)
	}
	check.NoError(t, r.Machine.Prune(t.Context(), r.Machine.Size()))
	check.NoError(t, fsm.Check(t.Context(), r.Store, cfg, silent))
	if first, err := r.View().NextCheckpoint(0); err != nil || first.Number < fsm.RecentCheckpointsKept {
		t.Errorf("after pruning, the first seal is %+v with error %v, want a late one", first, err)
	}
}

// TestSeal_WithheldSealDescribesState: while no more checkpoints may be made, replicas still compute the content of
// one.
func TestSeal_WithheldSealDescribesState(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 3))
	var last *entry.UnsignedCheckpoint
	for i := range fsm.UncertifiedCheckpointsMax {
		last = r.AppendAndSeal(fmt.Sprint("agent", i))
	}

	const more = fsm.WithheldKept + 2
	for i := range more {
		r.RegisterAgent(fmt.Sprint("more", i))
		res := r.Apply(fsm.EncodeSeal())
		root, err := r.Machine.StateRoot()
		if w := res.Withheld; err != nil || res.Checkpoint != nil || w == nil || w.Number != int64(i) || w.Size != r.Size() || w.State != root || res.Sealed != last.Size {
			t.Fatalf("withheld seal %d: %+v, state %x, %v", i, res, root, err)
		}
		if res := r.Apply(fsm.EncodeSeal()); res.Withheld != nil {
			t.Fatalf("nothing was appended, and %+v was withheld", res.Withheld)
		}
	}

	r.OpenMachine()
	v := r.View()
	for n, kept := range map[int64]bool{-1: false, 0: false, 1: false, 2: true, more - 1: true, more: false} {
		if s, err := v.WithheldAt(n); (err == nil) != kept || kept && s.Number != n {
			t.Errorf("withheld seal %d: %+v, %v", n, s, err)
		}
	}

	r.ApplyAttestation(fsm.EncodeCertify(last.Number, r.SignCheckpoint(last)), "")
	if res := r.Apply(fsm.EncodeSeal()); res.Checkpoint == nil || res.Withheld != nil {
		t.Errorf("after the certificate: %+v", res)
	}
	r.MustPassFsck()
}
