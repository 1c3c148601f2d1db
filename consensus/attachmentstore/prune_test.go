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

// oldTexts returns a log whose only entry has a memory and the text of a step, and the folder of its texts.
func oldTexts(t *testing.T) (*attachmentstore.Log, string) {
	t.Helper()
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	entry := stage(t, log, 1, "a memory", "a step")
	check.NoError(t, log.Apply(entry, []fsm.Receipt{{HasEntry: true, Index: memoryEntry, AgentID: "a"}, accepted(2)}))
	check.NoError(t, log.Release(1))
	return log, dir
}

// truncate removes the entry of [oldTexts] from the log, as a later snapshot does.
func truncate(t *testing.T, log *attachmentstore.Log) {
	t.Helper()
	stage(t, log, 2)
	check.NoError(t, log.DeleteRange(1, 1))
	check.NoError(t, log.Release(2))
}

func prune(t *testing.T, log *attachmentstore.Log, first int64) {
	t.Helper()
	check.NoError(t, log.PruneBefore(t.Context(), first, func() (map[int64]bool, error) {
		return map[int64]bool{memoryEntry: true}, nil
	}))
}

func TestPruningWaitsForOtherVoters(t *testing.T) {
	log, dir := oldTexts(t)
	prune(t, log, 3)
	want(t, log.Attachments, 2, "a step") // Raft's log names it

	sent := t.TempDir()
	check.NoError(t, log.Attachments.LinkTo(sent))
	truncate(t, log)
	prune(t, log, 3)
	if !holds(t, sent, "a step") {
		t.Error("pruning has changed a Raft snapshot that is being sent")
	}

	check.NoError(t, attachmentstore.Discard(dir, sent))
	prune(t, log, 2)
	want(t, log.Attachments, 2, "a step")

	prune(t, log, 3)
	want(t, log.Attachments, 2)
	want(t, log.Attachments, memoryEntry, "a memory")
	if holds(t, dir, "a step") {
		t.Error("a pruned text is still on the disk")
	}
}

func TestAMemoryMovesOnceAndStaysErasable(t *testing.T) {
	log, dir := oldTexts(t)
	truncate(t, log)
	check.NoError(t, log.Attachments.Close())
	path := filepath.Join(dir, "00000001-1-2")
	whole, err := os.ReadFile(path)
	check.NoError(t, err)
	prune(t, log, 3)

	// A crash can leave the old segment whole, partly overwritten, or overwritten.
	for _, zeros := range []int{0, len(whole) / 3, len(whole)} {
		check.NoError(t, os.WriteFile(path, append(make([]byte, zeros), whole[zeros:]...), 0o600))
		log.Attachments = open(t, dir)
		prune(t, log, 3)

		want(t, log.Attachments, memoryEntry, "a memory")
		files, err := attachmentstore.Files(dir)
		if err != nil || !slices.Equal(files, []string{"00000002-1-1"}) {
			t.Errorf("after a crash at %d zeros the files are %q (%v), want only the first copy", zeros, files, err)
		}
	}

	erase(t, log.Attachments, 1, entry.Erasure{Index: 9, Agent: "a"})
	prune(t, log, 10)
	if files, err := attachmentstore.Files(dir); err != nil || len(files) != 0 {
		t.Errorf("after the erasure the files are %q (%v), want none", files, err)
	}
}

func TestAMovingMemoryIsNeverMissed(t *testing.T) {
	log, _ := oldTexts(t)
	truncate(t, log)

	var readers sync.WaitGroup
	t.Cleanup(readers.Wait)
	readers.Go(func() {
		for t.Context().Err() == nil {
			found, _, err := log.Attachments.From(memoryEntry, memoryEntry, math.MaxInt64)
			if err != nil || len(found) != 1 {
				t.Errorf("a reader found the memory %d times (%v), want once", len(found), err)
				return
			}
		}
	})

	for entry := int64(3); entry < 20; entry++ {
		add(t, log.Attachments, record(entry, "s", "a", fmt.Sprint("step ", entry)))
		prune(t, log, entry+1)
		want(t, log.Attachments, entry)
	}
}
