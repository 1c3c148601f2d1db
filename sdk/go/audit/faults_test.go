package audit_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/test/kit/check"
)

var errInjected = errors.New("injected fault")

// failingStore fails from one of its snapshots or commits on, like a broken disk.
type failingStore struct {
	store.Store
	remaining int // operations that succeed; negative after a fault
}

func (s *failingStore) Snapshot() (store.Snapshot, error) {
	if s.remaining--; s.remaining < 0 {
		return nil, errInjected
	}
	return s.Store.Snapshot()
}

func (s *failingStore) Commit(writes []store.Write) error {
	if s.remaining--; s.remaining < 0 {
		return errInjected
	}
	return s.Store.Commit(writes)
}

// A fault of the auditor's own disk is no evidence against the region.
func TestAudit_ResumesAfterEachStoreFault(t *testing.T) {
	check.E2E(t)
	s := newFakeNode(t, 1)
	s.certify(t, s.region.Seal())

	for _, isRepeated := range []bool{false, true} {
		for successes := 0; ; successes++ {
			st := store.NewMemory(fsm.Series()...)
			if isRepeated {
				check.Must(audit.Run(t.Context(), s.config(st)))
			}

			failing := &failingStore{Store: st, remaining: successes}
			_, err := audit.Run(t.Context(), s.config(failing))
			if failing.remaining >= 0 && successes > 0 {
				check.NoError(t, err)
				break
			}
			if !errors.Is(err, errInjected) {
				t.Errorf("after %d operations: got %v, want the fault", successes, err)
			}
			if errors.Is(err, audit.ErrInvalid) {
				t.Errorf("after %d operations: got %v, want no ErrInvalid", successes, err)
			}
			if got := check.Must(audit.Run(t.Context(), s.config(st))).Entries; got != s.region.Machine.Size() {
				t.Errorf("the next audit has replayed %d entries, want all", got)
			}
		}
	}
}
