package injection

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/guard/origin"
)

// A gap is a text that an agent has read, but that the store lacks. The store may be the cause, so a gap is first an
// empty file, which other processes see too. If even that fails, only this process knows it.

const dirGaps = dirWaiting + "/gaps"

// unfiledGapsMax limits the gaps that only this process knows. Beyond it, all conversations have one until it ends.
const unfiledGapsMax = 10_000

// gaps has the conversations whose gap has no file, by their keys in the store.
type gaps struct {
	mu      sync.Mutex
	unfiled map[string]bool
}

// NoteGapIn is [Tracker.NoteGap] for a process that has not opened the home in a directory.
func NoteGapIn(dir, conversation string) error {
	for _, subdir := range []string{dirWaiting, dirGaps} {
		_ = os.Mkdir(filepath.Join(dir, subdir), homefile.DirMode) // it may exist; the write reports other faults
	}
	return os.WriteFile(filepath.Join(dir, dirGaps, homefile.KeyOf(conversation)), nil, homefile.FileMode)
}

// NoteGap notes that a conversation has read a text that the tracker did not get. Its unknown targets are then noise.
func (t *Tracker) NoteGap(conversation string) {
	if NoteGapIn(t.home.Dir, conversation) == nil {
		return
	}

	t.gaps.mu.Lock()
	defer t.gaps.mu.Unlock()

	if t.gaps.unfiled == nil {
		t.gaps.unfiled = map[string]bool{}
	}
	if len(t.gaps.unfiled) < unfiledGapsMax {
		t.gaps.unfiled[homefile.KeyOf(conversation)] = true
	}
}

func (t *Tracker) hasGap(conversation string) bool {
	key := homefile.KeyOf(conversation)
	if _, err := os.Lstat(t.home.Path(dirGaps, key)); err == nil {
		return true
	}

	t.gaps.mu.Lock()
	defer t.gaps.mu.Unlock()

	return t.gaps.unfiled[key] || len(t.gaps.unfiled) == unfiledGapsMax
}

// storeGaps moves the gaps into the store, where they expire with their conversations.
func (t *Tracker) storeGaps(ctx context.Context) {
	t.gaps.mu.Lock()
	keys := slices.Collect(maps.Keys(t.gaps.unfiled))
	t.gaps.mu.Unlock()

	// At the limit, some gaps are not listed, so the list must stay full.
	if len(keys) == unfiledGapsMax {
		keys = nil
	}
	for _, path := range t.home.Glob(dirGaps, "*") {
		keys = append(keys, filepath.Base(path))
	}

	for _, key := range keys {
		err := t.home.Store.Update(ctx, func(tx *store.Tx) error {
			memory := origin.NewMemory(origin.Key{}, tx.Origins(key)) // nothing is hashed
			memory.AssumeGap()
			memory.Learn(&origin.Observation{})
			tx.Origins(key).MarkUsed(time.Now())
			return nil
		})
		if err != nil {
			return // the next round tries again
		}

		_ = os.Remove(t.home.Path(dirGaps, key)) // likewise
		t.gaps.mu.Lock()
		if len(t.gaps.unfiled) < unfiledGapsMax {
			delete(t.gaps.unfiled, key)
		}
		t.gaps.mu.Unlock()
	}
}
