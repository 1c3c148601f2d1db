package mirrorfetch

import (
	"errors"
	"math"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/test/kit/check"
)

var errDisk = errors.New("the disk has failed")

// faultyStore fails one commit, or one read of a snapshot, after remaining others.
type faultyStore struct {
	store.Store
	remaining *int // negative once the fault was injected
}

func (s faultyStore) next() error {
	if *s.remaining--; *s.remaining == -1 {
		return errDisk
	}
	return nil
}

func (s faultyStore) Commit(writes []store.Write) error {
	if err := s.next(); err != nil {
		return err
	}
	return s.Store.Commit(writes)
}

func (s faultyStore) Snapshot() (store.Snapshot, error) {
	if err := s.next(); err != nil {
		return nil, err
	}
	snapshot, err := s.Store.Snapshot()
	return faultySnapshot{snapshot, s.next}, err
}

type faultySnapshot struct {
	store.Snapshot
	next func() error
}

func (s faultySnapshot) Get(key []byte) ([]byte, error) {
	if err := s.next(); err != nil {
		return nil, err
	}
	return s.Snapshot.Get(key)
}

// A failure of the recovering node's own disk must not be blamed on a region, or be taken for a fork.
func TestFetch_ReportsEachStoreFailure(t *testing.T) {
	check.E2E(t)

	runRecovery(t, func(t *testing.T, d *recoveryFixture) {
		had := d.origin.CertifyNextDay(2).Size
		backup := check.Must(d.origin.View().Ledger().Entries(0, had, math.MaxInt))
		trusted := d.origin.Document()
		machineConfig := fsm.Config{Region: "a", Own: trusted, Document: func(digest [32]byte) ([]byte, bool) {
			return trusted.Canonical(), digest == trusted.Digest()
		}}
		d.origin.CertifyNextDay(1)
		d.origin.Adopt(changeRules)
		d.others["b"].Adopt(changeRules)
		d.origin.CertifyNextDay(1)
		d.others["b"].approve(d.key, "a")

		for failing := 0; ; failing++ {
			st, remaining := store.NewMemory(fsm.Series()...), math.MaxInt
			d.machine = check.Must(fsm.Open(faultyStore{st, &remaining}, machineConfig))
			check.NoError(t, d.machine.ApplyEntries(backup))

			cfg := d.config()
			remaining = failing
			_, err := Fetch(t.Context(), cfg)
			isInjected := remaining < 0
			if errors.Is(err, errDisk) != isInjected {
				t.Errorf("operation %d failed: %t, and Fetch returned %v", failing, isInjected, err)
			}

			broken := d.machine
			d.machine = check.Must(fsm.Open(st, machineConfig))
			result, _ := d.fetch(d.config())
			d.wantRecovered(result)
			_, _ = d.machine.Close(), broken.Close()

			if !isInjected {
				if failing < 10 {
					t.Errorf("only %d operations have failed", failing)
				}
				return
			}
		}
	})
}
