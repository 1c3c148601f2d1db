package attachmentstore_test

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

const memoryEntry = 1

// newLogWithMemoryAndStep returns a log whose only entry has a memory and a step's attachment, and the directory of its
// store.
func newLogWithMemoryAndStep(t *testing.T) (*attachmentstore.Log, string) {
	t.Helper()
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	entry := mustStage(t, log, 1, "a memory", "a step")
	check.NoError(t, log.Apply(entry, []fsm.Receipt{{HasEntry: true, Index: memoryEntry, AgentID: "a"}, acceptedReceipt(2)}))
	check.NoError(t, log.Release(1))
	return log, dir
}

// compactLog removes the entry of [newLogWithMemoryAndStep] from the log, as a later snapshot does.
func compactLog(t *testing.T, log *attachmentstore.Log) {
	t.Helper()
	mustStage(t, log, 2)
	check.NoError(t, log.DeleteRange(1, 1))
	check.NoError(t, log.Release(2))
}

func mustPrune(t *testing.T, log *attachmentstore.Log, first int64) {
	t.Helper()
	check.NoError(t, log.PruneBefore(t.Context(), first, func() (map[int64]bool, error) {
		return map[int64]bool{memoryEntry: true}, nil
	}))
}

func TestPrune_KeepsSegmentsThatOtherVotersNeed(t *testing.T) {
	log, dir := newLogWithMemoryAndStep(t)
	mustPrune(t, log, 3)
	checkTexts(t, log.Attachments, 2, "a step") // Raft's log names it

	sent := t.TempDir()
	check.NoError(t, log.Attachments.LinkTo(sent))
	compactLog(t, log)
	mustPrune(t, log, 3)
	if !dirContains(t, sent, "a step") {
		t.Error("pruning has changed a Raft snapshot that is being sent")
	}

	check.NoError(t, attachmentstore.Discard(dir, sent))
	mustPrune(t, log, 2)
	checkTexts(t, log.Attachments, 2, "a step")

	mustPrune(t, log, 3)
	checkTexts(t, log.Attachments, 2)
	checkTexts(t, log.Attachments, memoryEntry, "a memory")
	if dirContains(t, dir, "a step") {
		t.Error("a pruned attachment is still on the disk")
	}
}

func TestPrune_MovesMemoryOnceAndKeepsItErasable(t *testing.T) {
	log, dir := newLogWithMemoryAndStep(t)
	compactLog(t, log)
	check.NoError(t, log.Attachments.Close())
	path := filepath.Join(dir, "00000001-1-2")
	whole, err := os.ReadFile(path)
	check.NoError(t, err)
	mustPrune(t, log, 3)
	check.NoError(t, log.Attachments.Close())

	// A crash can leave the old segment's tombstone whole, partly overwritten, or overwritten.
	for _, zeros := range []int{0, len(whole) / 3, len(whole)} {
		tombstone := filepath.Join(dir, "00000001.removed")
		check.NoError(t, os.WriteFile(tombstone, append(make([]byte, zeros), whole[zeros:]...), 0o600))
		log.Attachments = openStore(t, dir)
		mustPrune(t, log, 3)

		checkTexts(t, log.Attachments, memoryEntry, "a memory")
		if dirContains(t, dir, "a step") {
			t.Errorf("after a crash at %d zeros a pruned attachment is still on the disk", zeros)
		}
		files, err := attachmentstore.Files(dir)
		if err != nil || !slices.Equal(files, []string{"00000002-1-1"}) {
			t.Errorf("after a crash at %d zeros the files are %q (%v), want only the first copy", zeros, files, err)
		}
	}

	checkErase(t, log.Attachments, 1, entry.Erasure{Index: 9, Agent: "a"})
	mustPrune(t, log, 10)
	if files, err := attachmentstore.Files(dir); err != nil || len(files) != 0 {
		t.Errorf("after the erasure the files are %q (%v), want none", files, err)
	}
}

func TestPrune_NeverHidesMemoryFromReaders(t *testing.T) {
	log, _ := newLogWithMemoryAndStep(t)
	compactLog(t, log)

	var readers sync.WaitGroup
	t.Cleanup(readers.Wait)
	readers.Go(func() {
		for t.Context().Err() == nil {
			found, _, err := log.Attachments.ReadRange(memoryEntry, memoryEntry, math.MaxInt64)
			if err != nil || len(found) != 1 {
				t.Errorf("a reader found the memory %d times (%v), want once", len(found), err)
				return
			}
		}
	})

	for entry := int64(3); entry < 20; entry++ {
		mustAppend(t, log.Attachments, newRecord(entry, "s", "a", fmt.Sprint("step ", entry)))
		mustPrune(t, log, entry+1)
		checkTexts(t, log.Attachments, entry)
	}
}

func TestPrune_CrashBeforeManifestIsNoDamage(t *testing.T) {
	log, dir := newLogWithMemoryAndStep(t)
	check.NoError(t, log.Close())
	check.NoError(t, os.Rename(filepath.Join(dir, "00000001-1-2"), filepath.Join(dir, "00000001.removed")))

	for range 2 { // the second start has no tombstone
		check.NoError(t, openStore(t, dir).Damage())
	}
}
