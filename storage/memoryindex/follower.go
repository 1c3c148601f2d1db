package memoryindex

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/entry"
)

const (
	entriesAtATime = 500                    // in one transaction
	followPause    = 200 * time.Millisecond // so that a transaction has many entries when the ledger is busy
	retryAfter     = time.Second
	ledgerPoll     = 5 * time.Millisecond // while a read waits for entries
)

// ErrNoVoter is the error of a read on a node that has no attachments.
var ErrNoVoter = errors.New(
	"memories are stored only on voters, and this node is not a voter: run `bizra status` to find one")

// Ledger is a node's state.
type Ledger interface {
	View() (*fsm.View, error)
	Erasures(from int64) ([]entry.Erasure, error)
	Changed() <-chan struct{}
}

// Attachments reads the attachments of a voter's ledger, as in [attachmentstore.Store].
type Attachments interface {
	AttachmentsFrom(first, last, bytesMax int64) ([]attachmentstore.Record, int64, error)
	AttachmentsArrived() int64
}

// Follower feeds an index. It is safe for concurrent use.
type Follower struct {
	path        string
	options     Options
	ledger      Ledger
	attachments func() Attachments

	bound atomic.Pointer[boundIndex] // for a search that has given up waiting for its turn

	turn       chan struct{} // a lock for the rest, which a reader can give up waiting for
	index      *Index        // nil until the region has a memory
	generation string
	first      int64 // no entry before it has a memory
	arrived    int64 // a Raft snapshot may have brought missing attachments for the entries from this one on

	revocations int64 // [fsm.View.Revocations] when all authors were last checked
}

// NewFollower returns a follower for the index in a file. attachments returns nil while the node is not a voter. The
// options need a log.
func NewFollower(path string, options Options, ledger Ledger, attachments func() Attachments) *Follower {
	return &Follower{
		path:        path,
		options:     options,
		ledger:      ledger,
		attachments: attachments,
		turn:        make(chan struct{}, 1),
	}
}

// Run follows the ledger until the context ends, so that erasing does not wait for a read. Then it closes the index.
func (f *Follower) Run(ctx context.Context) {
	for last := ""; ctx.Err() == nil; {
		grown := f.ledger.Changed()
		if _, err := f.catchUp(ctx, 0); err != nil && !errors.Is(err, ErrNoVoter) {
			if ctx.Err() == nil && !errors.Is(err, fsm.ErrNoState) && err.Error() != last {
				last = err.Error()
				f.options.Log.Warn("the memory index is behind the ledger", "error", err)
			}
			_ = periodic.Sleep(ctx, retryAfter) // the loop checks the context
			continue
		}

		select {
		case <-grown:
		case <-ctx.Done():
		}
		_ = periodic.Sleep(ctx, followPause)
	}

	f.turn <- struct{}{} // forever
	if f.index != nil {
		_ = f.index.Close() // the index can be rebuilt
	}
}

// AwaitEntry waits until the index has applied a ledger entry. It fails only when the context ends, because
// [Follower.Run] logs the other errors.
func (f *Follower) AwaitEntry(ctx context.Context, entry int64) error {
	for {
		if _, err := f.catchUp(ctx, entry+1); err == nil {
			return nil
		}
		if err := periodic.Sleep(ctx, retryAfter); err != nil {
			return err
		}
	}
}

// catchUp returns the index when it has size entries (0: the present ledger), or nil if there is no memory.
func (f *Follower) catchUp(ctx context.Context, size int64) (*Index, error) {
	for {
		select {
		case f.turn <- struct{}{}:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		has, more, err := f.step(ctx)
		x := f.index
		<-f.turn

		// A read needs only its own view. If it waited for later entries too, a busy ledger could hold it forever.
		readsOn := more && (size == 0 || has < size)
		switch {
		case errors.Is(err, ErrRestarted), err == nil && readsOn:
		case err != nil, has >= size:
			return x, err
		default:
			_ = periodic.Sleep(ctx, ledgerPoll)
		}
	}
}

// step adds the next entries, and the attachments that arrived late. It returns how many entries the index has, and
// whether the ledger has more.
func (f *Follower) step(ctx context.Context) (to int64, more bool, err error) {
	attachments := f.attachments()
	if attachments == nil {
		return 0, false, ErrNoVoter
	}

	view, err := f.ledger.View()
	if err != nil {
		return 0, false, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()

	size, err := view.Ledger().Size()
	if err == nil {
		err = f.open(ctx, view, size)
	}
	if err != nil || f.index == nil {
		return size, false, err
	}

	from, err := f.index.Position(ctx)
	if err != nil {
		return 0, false, err
	}

	first, err := skipExpired(view, max(from, f.first))
	if err != nil {
		return 0, false, err
	}

	to = max(from, min(size, first+entriesAtATime)) // after a crash, the state may be behind the index
	f.arrived = min(f.arrived, attachments.AttachmentsArrived())
	upToDate := to == from && f.arrived == math.MaxInt64
	if upToDate || from > size {
		return min(to, size), false, nil
	}
	if err := f.index.Update(ctx, from, to, func(tx *Tx) error {
		next := &batch{Follower: f, view: view, tx: tx, source: attachments, authors: map[string]int64{}}
		return next.apply(first, to)
	}); err != nil {
		return 0, false, fmt.Errorf("add entries from %d onward: %w", first, err)
	}

	f.arrived = math.MaxInt64
	f.revocations = view.Revocations()
	return to, to < size, nil
}

// skipExpired returns the first entry from an index on that is kept, or is not before the horizon. So a new index need
// not count through all the years of a ledger.
func skipExpired(view *fsm.View, from int64) (int64, error) {
	next := max(from, view.Horizon())
	err := view.PermanentEntriesBetween(from, next, func(e *entry.Entry) error {
		next = e.Index
		return store.ErrStopScan
	})
	return next, err
}

// open opens the index once the region has a memory. It empties the index of another generation, whose entries may be
// lost.
func (f *Follower) open(ctx context.Context, v *fsm.View, size int64) error {
	generations, err := v.Documents().Generations()
	if err != nil {
		return err
	}
	if generations.ID() != f.generation {
		f.generation = generations.ID()
		f.first = 0
		f.revocations = 0
	}
	if f.index == nil {
		if has, err := v.Memories().Any(); err != nil {
			return err
		} else if _, err := os.Stat(f.path); !has && errors.Is(err, fs.ErrNotExist) {
			f.first = size
			return nil
		}
		if f.index, err = Open(ctx, f.path, f.options); err != nil {
			return err
		}
	}
	if err := f.index.Bind(ctx, f.generation); err != nil {
		return err
	}

	f.bound.Store(&boundIndex{f.index, f.generation})
	return nil
}
