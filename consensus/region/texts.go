package region

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/textstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/internal/periodic"
)

// Texts beside proofs are replicated in their own Raft entry after the proofs are committed. So only texts of proofs
// with a ledger entry use disk space, and the state machine never gets a text.

type textLog struct {
	textstore.Log
	raft.StableStore
	backing LogBacking
}

func (l *textLog) WritesFirst() bool {
	w, ok := l.backing.(writesFirst)
	return ok && w.WritesFirst()
}

func (l *textLog) Close() error { return errors.Join(l.backing.Close(), l.Texts.Close()) }

// TextsFrom returns texts beside many ledger entries, as [textstore.Store.From] does. It returns ErrClosed before Raft
// runs.
func (r *Region) TextsFrom(first, last, bytesMax int64) ([]textstore.Record, int64, error) {
	select {
	case <-r.running:
		return r.texts.From(first, last, bytesMax)
	default:
		return nil, 0, ErrClosed
	}
}

// TextsArrived is [textstore.Store.Arrived].
func (r *Region) TextsArrived() int64 {
	select {
	case <-r.running:
		return r.texts.Arrived()
	default:
		return 0
	}
}

// onStateOpened takes the texts that came with a received state, and repeats erasures that may have been interrupted.
func (r *Region) onStateOpened(state StateMachine) error {
	erasures, err := state.Erasures(0)
	if err != nil {
		return fmt.Errorf("read which texts were erased: %w", err)
	}
	r.texts.Forbid(erasures)
	if err := r.texts.TakeFrom(r.path(stateName)); err != nil {
		return err
	}
	r.eraseFrom(math.MaxInt64) // maintain runs after the first configuration
	return nil
}

func (r *Region) noteErasures(receipts []fsm.Receipt) {
	for i := range receipts {
		rec := &receipts[i]
		forgets := rec.Action == action.MemoryForget && rec.Record != ""
		erases := rec.Action == action.TextErase || forgets

		// Anybody can repeat a proof, and an erasure may read every file.
		if erases && rec.Accepted() && !rec.Repeated {
			r.eraseFrom(rec.Index)
			periodic.Wake(r.maintainCh)
		}
	}
}

// eraseFrom lowers r.erasing to entry, so that the next eraseTexts covers it.
func (r *Region) eraseFrom(entry int64) {
	for was := r.erasing.Load(); was == 0 || entry < was; was = r.erasing.Load() {
		if r.erasing.CompareAndSwap(was, entry) {
			return
		}
	}
}

// eraseTexts carries out the erasures that eraseFrom has scheduled.
func (r *Region) eraseTexts() {
	from := r.erasing.Swap(0)
	if from == 0 {
		return
	}

	var all []fsm.Erasure
	err := r.replica.use(func(state StateMachine) (err error) {
		all, err = state.Erasures(0)
		return err
	})
	count := 0
	if err == nil {
		count, err = r.texts.Erase(all, from)
	}

	switch {
	case errors.Is(err, ErrClosed): // the next start repeats it
	case err != nil:
		r.erasing.CompareAndSwap(0, from)
		r.cfg.Logger.Error("texts that an operator erased are still on this disk; "+
			"the next snapshot or start tries again", "error", err)
	case count > 0:
		r.cfg.Logger.Info("texts were erased from this disk", "texts", count)
	}
}

// removeCopy removes a copy of the state. It first overwrites the texts in it.
func (s *snapshots) removeCopy(path string) (err error) {
	if info, serr := os.Lstat(path); serr == nil && info.IsDir() {
		err = textstore.Discard(filepath.Join(filepath.Dir(s.stateDir), textsName), path)
	}
	return errors.Join(err, s.disk.remove(path))
}

// PruneTexts deletes the texts of the entries before first, except those of kept entries, such as memories. See
// [textstore.Log.PruneBefore]. It does nothing before Raft runs.
func (r *Region) PruneTexts(ctx context.Context, first int64) error {
	select {
	case <-r.running:
		return r.textLog.PruneBefore(ctx, first, r.keptEntries)
	default:
		return nil
	}
}

// keptEntries returns the indexes of [fsm.View.KeptEntries].
func (r *Region) keptEntries() (map[int64]bool, error) {
	kept := map[int64]bool{}
	err := r.replica.use(func(state StateMachine) error {
		view, err := state.View()
		if err != nil {
			return err
		}

		err = view.KeptEntries(func(e *fsm.Entry) error {
			kept[e.Index] = true
			return nil
		})
		return errors.Join(err, view.Close())
	})
	return kept, err
}
