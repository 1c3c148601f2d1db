package backup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// addTileWithMemory certifies a memory, and then as many entries as a tile has. Unlike an input, a memory that a backup lacks
// makes no run ask again.
func (s *voterSource) addTileWithMemory(t *testing.T) {
	t.Helper()
	r := s.region
	text := fmt.Sprint("memory-", r.Machine.Size())
	agent := r.Fed.Agent(text, r.Now)

	digest := check.Must((&attachment.Attachment{Text: text}).Digest())
	index := r.Accept(agent.Sign(action.MemoryStore, map[string]any{"region": "a", "scope": "person", "text": digest.Fields()}, "")).Index
	s.attachments = append(s.attachments, wire.EntryAttachment{Index: index, Salt: strings.Repeat("00", attachment.SaltBytes), Text: text})

	for range ledger.TileWidth {
		r.Accept(agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": fmt.Sprint("s", r.Machine.Size())}, ""))
	}
	s.snapshotSource = newSnapshotSource(t, r, true)
}

func (s *voterSource) expectAllIn(t *testing.T, dir Dir) {
	t.Helper()
	contents := check.Must(dir.Check(t.Context(), ignoreProgress))
	if contents.Present != int64(len(s.attachments)) || contents.Missing != 0 || contents.Damaged != 0 {
		t.Errorf("the backup has %v, want %d intact attachments", contents, len(s.attachments))
	}
}

// notingSource notes where the requests for attachments begin.
type notingSource struct {
	*voterSource
	from *[]int64
}

func (s notingSource) EntryAttachments(ctx context.Context, from int64, token string) (*wire.EntryAttachments, error) {
	*s.from = append(*s.from, from)
	return s.voterSource.EntryAttachments(ctx, from, token)
}

func TestRun_CopiesWhatLaggingVoterHasOmitted(t *testing.T) {
	s, dir := newCallSource(t), Dir(t.TempDir())
	for range 4 {
		s.addTileWithMemory(t)
	}

	lagging := *s
	lagging.attachments = s.attachments[:3] // up to the second tile
	check.NoError(t, runReport(t, Config{Source: &lagging, Dir: dir}))

	var from []int64
	for i := range 2 {
		s.addCall(t, fmt.Sprint("bot-", i), `{"order":"A-2"}`)
		check.NoError(t, runReport(t, Config{Source: notingSource{s, &from}, Dir: dir}))
		s.expectAllIn(t, dir)
	}
	check.Equal(t, from, []int64{ledger.TileWidth, 4 * ledger.TileWidth})
}

func TestRun_HealsRecentAttachmentBeforeLastTile(t *testing.T) {
	s, dir := newCallSource(t), Dir(t.TempDir())
	s.addTileWithMemory(t)
	s.addCall(t, "bot", `{"order":"A-2"}`)
	check.NoError(t, runReport(t, Config{Source: s, Dir: dir}))

	damageAttachment(t, dir, "A-1")
	s.addCall(t, "other", `{"order":"A-3"}`)
	check.Must(Run(t.Context(), Config{Source: s, Dir: dir}))
	s.expectAllIn(t, dir)
}

// Zeros are damage unless an erasure covers them, and an erased text must hide no other damage.
func TestRun_HealsZerosBesideErasedText(t *testing.T) {
	s, dir := newCallSource(t), Dir(t.TempDir())
	s.addCall(t, "bot", `{"order":"A-2"}`)
	s.addTileWithMemory(t)
	s.addCall(t, "other", `{"order":"A-3"}`)
	check.NoError(t, runReport(t, Config{Source: s, Dir: dir}))
	eraseCalls(t, s)
	s.attachments = s.attachments[1:]
	check.NoError(t, runReport(t, Config{Source: s, Dir: dir}))

	path := check.Must(filepath.Glob(dir.path(attachmentsName, "0*")))[0]
	text := s.attachments[0].Text
	zeroed := strings.Replace(string(check.Must(os.ReadFile(path))), text, strings.Repeat("\x00", len(text)), 1)
	check.NoError(t, os.WriteFile(path, []byte(zeroed), 0o600))

	check.Must(Run(t.Context(), Config{Source: s, Dir: dir}))
	s.expectAllIn(t, dir)
}

func TestRun_FindsDamageInFilesOfInterruptedRun(t *testing.T) {
	s, dir := newCallSource(t), Dir(t.TempDir())
	check.NoError(t, runReport(t, Config{Source: s, Dir: dir}))
	before := copyBackup(t, dir)

	s.addCall(t, "bot", `{"order":"A-2"}`)
	check.NoError(t, runReport(t, Config{Source: s, Dir: dir}))
	for _, name := range []string{checkpointName, certificatesName} {
		check.NoError(t, os.RemoveAll(dir.path(name)), os.Rename(before.path(name), dir.path(name)))
	}
	damageAttachment(t, dir, "A-2")

	check.ErrorIs(t, runReport(t, Config{Source: s, Dir: dir}), ErrIncomplete)
}
