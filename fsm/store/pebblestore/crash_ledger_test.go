package pebblestore_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
)

// openLedger opens a store like a voter's, but with short segments.
func openLedger(fs vfs.FS) (store.Store, error) {
	o := newOptions(fs).WithSegments(40_000)
	o.Series = fsm.Series()
	return pebblestore.Open("/data/state", o)
}

// TestCrash_LedgerReplaysToSameState runs the real state machine and crashes the disk before each file operation. None, half or
// all of the unsynced data survives, so files of series may have incomplete records at the end. The state must be valid
// and at least as new as the last sync, and replaying the log must give the same final state.
func TestCrash_LedgerReplaysToSameState(t *testing.T) {
	const syncEvery = 9
	log := newRaftLog()
	want := applyAll(t, store.NewMemory(), log)
	rng := rand.New(rand.NewPCG(1, 0))

	var crashes []ledgerCrashPoint
	var synced, applied uint64
	fs := newCrashableMem()
	serial := make(chan struct{}, 1) // Pebble also works in the background; this guards the shared variables
	wrapped := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		serial <- struct{}{}
		defer func() { <-serial }()
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			percent := []int{0, 50, 100}[rng.IntN(3)]
			crashes = append(crashes, ledgerCrashPoint{
				fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}),
				fmt.Sprintf("%v %s with %d %% kept", op.Kind, op.Path, percent), synced, applied + 1,
			})
		}
		return nil
	}))
	note := func(what *uint64, index uint64) {
		serial <- struct{}{}
		*what = index
		<-serial
	}
	st, err := openLedger(wrapped)
	if err != nil {
		t.Fatal(err)
	}
	m, err := fsm.Open(st, fsm.Config{Region: "a"})
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range log {
		if _, err := m.Apply([]fsm.Command{c}); err != nil {
			t.Fatal(err)
		}
		note(&applied, c.Index)
		if i%syncEvery == 0 {
			if err := st.Sync(); err != nil {
				t.Fatal(err)
			}
			note(&synced, c.Index)
		}
	}
	if err := errors.Join(m.Close(), st.Close()); err != nil {
		t.Fatal(err)
	}
	lost, kept := 0, 0
	for _, c := range crashes {
		index := c.check(t, log, want)
		if index+1 < c.atMost {
			lost++
		}
		if index > c.atLeast {
			kept++
		}
	}
	t.Logf("of %d crashes %d lost what was applied, %d kept what was not synced", len(crashes), lost, kept)
	if len(crashes) < 200 || lost == 0 || kept == 0 {
		t.Error("that was too little: the test does not test")
	}
}

type ledgerCrashPoint struct {
	fs              vfs.FS
	nextOp          string
	atLeast, atMost uint64 // Raft indexes
}

// check opens the state that the crash left, and replays the log.
func (c *ledgerCrashPoint) check(t *testing.T, log []fsm.Command, want [32]byte) (index uint64) {
	t.Helper()
	st, err := openLedger(c.fs)
	if err != nil {
		t.Fatalf("crash before %s: %v", c.nextOp, err)
	}

	m, err := fsm.Open(st, fsm.Config{Region: "a"})
	if err != nil {
		t.Fatalf("crash before %s: %v", c.nextOp, err)
	}

	index, _ = m.AppliedIndex()
	if index < c.atLeast || index > c.atMost {
		t.Fatalf("crash before %s: the state is at %d, want %d to %d", c.nextOp, index, c.atLeast, c.atMost)
	}
	if index > 0 {
		if err := fsm.Check(context.Background(), st, fsm.Config{Region: "a"}, func(string, int64, int64) {}); err != nil {
			t.Fatalf("crash before %s: at index %d: %v", c.nextOp, index, err)
		}
	}

	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	if got := applyAll(t, st, log); got != want {
		t.Fatalf("crash before %s: replayed from %d the state is %x, want %x", c.nextOp, index, got, want)
	}
	if err := st.Close(); err != nil {
		t.Fatal(err)
	}
	return index
}

// applyAll applies the whole log, of which the machine skips what it has, and returns the state commitment.
func applyAll(t *testing.T, st store.Store, log []fsm.Command) [32]byte {
	t.Helper()
	m, err := fsm.Open(st, fsm.Config{Region: "a"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.Apply(log); err != nil {
		t.Fatal(err)
	}

	root, err := m.StateRoot()
	if err = errors.Join(err, m.Close()); err != nil {
		t.Fatal(err)
	}
	return root
}

// newRaftLog returns a region's log: its genesis, proofs in batches, and checkpoints.
func newRaftLog() (log []fsm.Command) {
	const start = int64(1_772_452_800_000) // 2026-03-02T12:00:00Z
	fed := fsmtest.New(1, 3, fsmtest.OpenRegistration)
	agent := fed.Agent("x", start)
	add := func(data []byte) { log = append(log, fsm.Command{Index: uint64(len(log)) + 1, Term: 1, Data: data}) }
	add(fsm.EncodeGenesis(start, fed.Document.Canonical()))
	for i := range 40 {
		var proofs [][]byte
		for j := range 1 + i%4 {
			proofs = append(proofs, agent.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprintf("s-%d-%d", i, j)}, "").Canonical())
		}
		add(fsm.EncodeProofs(start+int64(i), proofs))
		if i%7 == 6 {
			add(fsm.EncodeSeal())
		}
	}

	return log
}
