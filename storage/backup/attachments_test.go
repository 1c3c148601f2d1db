package backup

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// pagingSource is a voter whose every page of attachments is the given response.
type pagingSource struct {
	*voterSource
	page *wire.EntryAttachments
	err  error
}

func (s pagingSource) EntryAttachments(context.Context, int64, string) (*wire.EntryAttachments, error) {
	return s.page, s.err
}

var errAttachmentsDamaged = &wire.Problem{Type: wire.TypeAttachmentsDamaged, Detail: "a file is damaged"}

// newCallSource returns a voter whose ledger has one call with an input, in its first tile.
func newCallSource(t *testing.T) *voterSource {
	t.Helper()
	s := &voterSource{}
	s.region = testregion.NewShortHistory(t, "a")
	s.addCall(t, "shop", `{"order":"A-1"}`)
	return s
}

// addCall certifies a call of a new agent.
func (s *voterSource) addCall(t *testing.T, agentID, input string) {
	t.Helper()
	r := s.region
	agent, opened := r.Session(agentID, agentID)
	digest := check.Must((&attachment.Attachment{Text: input}).Digest())
	call := agent.Sign(action.SessionTransition, fsmtest.Transition(agentID, "computing", "input", digest.Fields()), opened.Head)
	analysis := &outcome.Analysis{Guard: "test", Policy: r.Machine.Policy().ID}
	receipt := r.Apply(fsm.EncodeProofs(r.Now, [][]byte{call.Canonical()}, analysis)).Receipts[0]
	if !receipt.HasEntry {
		t.Fatalf("the call was not recorded: %s", receipt.Message())
	}

	s.snapshotSource = newSnapshotSource(t, r, true)
	salt := strings.Repeat("00", attachment.SaltBytes)
	s.attachments = append(s.attachments, wire.EntryAttachment{Index: receipt.Index, Salt: salt, Text: input})
}

// runReport returns what a run that must not fail says about the backup's completeness.
func runReport(t *testing.T, cfg Config) error {
	t.Helper()
	report, err := Run(t.Context(), cfg)
	check.NoError(t, err)
	return report.Err()
}

func TestRun_RequestsMissingInputAgain(t *testing.T) {
	s, dir := newCallSource(t), Dir(t.TempDir())
	withheld := Config{Source: pagingSource{voterSource: s, page: &wire.EntryAttachments{}}, Dir: dir}
	for range 2 { // the second run has no new entries
		requireError(t, runReport(t, withheld), "did not supply every input")
	}

	// The node has not pruned the entry, so another voter may have the input.
	withheld.All = true
	requireError(t, runReport(t, withheld), "did not supply every input")
	check.NoError(t, runReport(t, Config{Source: s, Dir: dir}))
}

func TestRun_ReportsDamagedVoter(t *testing.T) {
	damaged := pagingSource{voterSource: newCallSource(t), err: errAttachmentsDamaged}
	requireError(t, runReport(t, Config{Source: damaged, Dir: Dir(t.TempDir())}), errAttachmentsDamaged.Detail)
}

func TestRun_RefusesCursorThatDoesNotAdvance(t *testing.T) {
	stuck := pagingSource{voterSource: newCallSource(t), page: &wire.EntryAttachments{Next: new(int64(0))}}
	_, err := Run(t.Context(), Config{Source: stuck, Dir: Dir(t.TempDir())})
	check.ErrorIs(t, err, audit.ErrInvalid)
}

// Salvaging hides the loss from the manifest, so only the pending repair shows it.
func TestRun_RepairIsPendingUntilIntactVoterCompletesIt(t *testing.T) {
	s := newVoterSource(t, 0)
	dir := s.backUp(t, Dir(t.TempDir()))
	damageAttachment(t, dir, "new")

	for _, source := range []Source{s.snapshotSource, pagingSource{voterSource: s, err: errAttachmentsDamaged}} {
		check.ErrorIs(t, runReport(t, Config{Source: source, Dir: dir, All: true}), ErrIncomplete)
		requireError(t, dir.checkNoRepairPending(), "awaits a repair")
	}
	requireError(t, runReport(t, Config{Source: s, Dir: dir}), "awaits a repair")

	check.NoError(t, runReport(t, Config{Source: s, Dir: dir, All: true}))
	s.backUp(t, dir)
}

// eraseCalls certifies the erasure of the input of a [newCallSource].
func eraseCalls(t *testing.T, s *voterSource) {
	t.Helper()
	r := s.region
	r.Now += 10 * time.Minute.Milliseconds() // a new sender repeats its nonces
	r.Accept(r.Fed.Operator("a", r.Now).Sign(action.AttachmentErase, map[string]any{"region": "a", "agent_id": "shop"}, ""))
	s.snapshotSource = newSnapshotSource(t, r, true)
}

func TestRun_ErasesWhatRegionHasErased(t *testing.T) {
	s, dir := newCallSource(t), Dir(t.TempDir())
	check.NoError(t, runReport(t, Config{Source: s, Dir: dir}))

	eraseCalls(t, s)
	for _, isRepair := range []bool{false, true} { // the node still serves the input
		check.NoError(t, runReport(t, Config{Source: s, Dir: dir, All: isRepair}))
		for path, content := range readTree(t, dir) {
			if strings.Contains(content, s.attachments[0].Text) {
				t.Errorf("as a repair: %t: %s has the erased input", isRepair, path)
			}
		}
	}
}

// A node that has pruned an entry has no input for it, and nor has any other voter.
func TestRun_RepairRecordsLossOfPrunedInputOnce(t *testing.T) {
	s, dir := newCallSource(t), Dir(t.TempDir())
	s.snapshotSource = newSnapshotSource(t, fillTile(s.region, "alice"), true)
	check.NoError(t, runReport(t, Config{Source: s, Dir: dir}), os.RemoveAll(dir.AttachmentDir()))

	s.first, s.attachments = ledger.TileWidth, nil
	requireError(t, runReport(t, Config{Source: s, Dir: dir, All: true}), "1 input is permanently lost")
	check.NoError(t, runReport(t, Config{Source: s, Dir: dir}))
}

// damageSegment overwrites the beginning of a backup's first attachment file, which hides where its records are.
func damageSegment(t *testing.T, dir Dir) {
	t.Helper()
	file := check.Must(os.OpenFile(check.Must(filepath.Glob(dir.path(attachmentsName, "0*")))[0], os.O_WRONLY, 0))
	_, err := file.WriteString("damage")
	check.NoError(t, err, file.Close())
}

func TestRun_SalvagesNothingBeforeRepairIsMarkedPending(t *testing.T) {
	for _, isErasure := range []bool{false, true} {
		s, dir := newCallSource(t), Dir(t.TempDir())
		check.NoError(t, runReport(t, Config{Source: s, Dir: dir}))
		damageSegment(t, dir)
		if isErasure {
			eraseCalls(t, s)
		}
		before := readTree(t, Dir(dir.AttachmentDir()))

		obstruct(t, dir.path(pendingName), false)
		_, err := Run(t.Context(), Config{Source: s, Dir: dir, All: !isErasure})
		requireError(t, err, pendingName)
		check.Equal(t, readTree(t, Dir(dir.AttachmentDir())), before)
	}
}
