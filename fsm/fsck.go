package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/prefixtree"
	"github.com/bizra/bizra/fsm/store"
)

// rederiveBytesMax is the most bytes of entries that are re-executed in one commit.
const rederiveBytesMax = 1 << 20

// Rederived is the result of [Rederive].
type Rederived struct {
	Entries  int64
	Sessions int64
	Agents   int64
	Seals    int64
	Root     [32]byte // of the ledger
	State    [32]byte // commitment
}

// Rederive executes all entries of a ledger again, in an empty scratch store. It compares every outcome, every seal,
// and finally every record that the entries determine. It does not change st. The error names the first difference.
func Rederive(ctx context.Context, st, scratch store.Store, cfg Config, progress Progress) (Rederived, error) {
	disk, err := Open(st, cfg)
	if err != nil {
		return Rederived{}, err
	}

	v, err := disk.View()
	if err != nil {
		return Rederived{}, errors.Join(err, disk.Close())
	}

	cfg.Document = func(digest [32]byte) ([]byte, bool) {
		b, err := v.snap.Get(documentKey(digest))
		return b, err == nil
	}
	again, err := Open(scratch, cfg)
	if err != nil {
		return Rederived{}, errors.Join(err, v.Close(), disk.Close())
	}

	r, err := rederive(ctx, v, again, progress)
	if err == nil {
		progress("compare", 0, 1)
		defer progress("compare", 1, 1)

		err = disk.compareWith(ctx, v, scratch, r.State)
	}

	return r, errors.Join(err, v.Close(), again.Close(), disk.Close())
}

// compareWith compares the machine's records and its state commitment with those that re-execution gave.
func (m *Machine) compareWith(ctx context.Context, v *View, rederived store.Reader, want [32]byte) error {
	root, err := m.updateCommitment()
	if err == nil {
		err = compare(ctx, v.snap, m.txn, rederived)
	}

	// Reloading discards the updated commitment, so that the disk does not change.
	if err := errors.Join(err, m.reload()); err != nil {
		return err
	}
	if root != want {
		return fmt.Errorf("%w: the state commitment on disk is %x, but the entries give %x", ErrDiverged, root, want)
	}
	return nil
}

// rederive executes the entries of a view on an empty machine, and compares each seal on the way.
func rederive(ctx context.Context, disk *View, again *Machine, progress Progress) (result Rederived, err error) {
	size, err := disk.Ledger().Size()
	if err != nil {
		return result, err
	}

	// The last round has no seal. It executes the entries after the newest one.
	for number := int64(0); number <= disk.meta.Seals; number++ {
		to := size
		var s *Seal
		if number < disk.meta.Seals {
			if s, err = disk.SealAt(number); err != nil {
				return result, err
			}
			to = s.Size
		}

		if to < again.Size() || to > size {
			return result, fmt.Errorf("seal %d covers %d entries: it must be from %d to %d",
				number, to, again.Size(), size)
		}
		if err := reexecuteTo(ctx, disk.Ledger(), again, to, size, progress); err != nil {
			return result, err
		}
		if s != nil {
			if err := again.ApplySeal(s); err != nil {
				return result, err
			}
		}
	}

	result.Entries = size
	result.Seals = disk.meta.Seals
	if result.State, err = again.StateRoot(); err != nil {
		return result, err
	}

	root, err := again.log.Root()
	result.Root = root
	return result, errors.Join(err, result.countState(ctx, disk))
}

func (r *Rederived) countState(ctx context.Context, v *View) error {
	count := func(n *int64) func(_, _ []byte) error {
		return func(_, _ []byte) error {
			*n++
			return ctx.Err()
		}
	}

	lower, upper := stateRange(stateAgent)
	return errors.Join(v.snap.Scan(lower, upper, count(&r.Agents)), scan(ctx, v.snap, keySession, count(&r.Sessions)))
}

func reexecuteTo(ctx context.Context, l ledger.View, m *Machine, to, total int64, progress Progress) error {
	for m.Size() < to {
		entries, err := l.Entries(m.Size(), to, rederiveBytesMax)
		if err == nil && len(entries) == 0 {
			err = fmt.Errorf("entry %d cannot be read", m.Size())
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if err := m.ApplyEntries(entries); err != nil {
			return err
		}
		progress("re-execute", m.Size(), total)
	}
	return nil
}

// compare compares all records of two stores that the entries determine. folded is the disk's transaction with the
// updated tree of the commitment. Equal roots do not show that the stored nodes below are equal, so these are compared
// too.
func compare(ctx context.Context, disk store.Reader, folded store.Getter, again store.Reader) error {
	same := func(key, _ []byte) error {
		a, errA := folded.Get(key)
		b, errB := again.Get(key)
		lacks := errors.Is(errA, ErrNotFound)
		surplus := errors.Is(errB, ErrNotFound)
		differs := errA == nil && errB == nil && !bytes.Equal(a, b)

		switch {
		case lacks && surplus: // a node that the update of the tree has removed
			return nil
		case lacks:
			return fmt.Errorf("%w: the store lacks record %q, which the entries give", ErrDiverged, key)
		case surplus || differs:
			return fmt.Errorf("%w: record %q of the store differs from what the entries give", ErrDiverged, key)
		}

		return errors.Join(errA, errB)
	}

	for _, prefix := range []byte{
		keyState, keySession, keyRecord, keyActivity, keyRow, keyStep, keyDocument, keyNamed, keySeal, keyEpoch,
		prefixtree.KeyPrefix,
	} {
		// Either store may have a key that the other lacks.
		if err := scan(ctx, disk, prefix, same); err != nil {
			return err
		}
		if err := scan(ctx, again, prefix, same); err != nil {
			return err
		}
	}

	return nil
}
