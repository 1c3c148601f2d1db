package integration_test

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

// newPrunedCalls returns a region whose first five calls are only in its archive, and the indexes of those.
func newPrunedCalls(t *testing.T) (r *backupRig, indexes []int64) {
	t.Helper()
	archive := t.TempDir()
	options := nodetest.Options{DaysAgo: agedDays, Configure: nodetest.WithRetention(2, archive)}
	r = newBackupRigWith(t, options, fsmtest.ShortHistory)
	r.dir = backup.Dir(archive)

	agent := r.node.Agent()
	for i := range 5 {
		input := inputOf(fmt.Sprint("order-", i))
		data := map[string]any{
			"region": "a", "session": fmt.Sprint("call-", i), "tool": "lookup", "input": check.Must(input.Digest()).Fields(),
		}
		indexes = append(indexes, *r.mustAccept(agent.Sign(action.SessionTransition, data, agent.Document), *input).Index)
	}
	for range agedDays {
		check.Must(r.node.PassDay(t.Context(), sessionsPerDay))
	}

	r.runBackup()
	if first, why := r.prune(); first == 0 {
		t.Fatalf("the node has not pruned: %s", why)
	}
	return r, indexes
}

// findFault returns the text of the node's finding with a code, or "".
func (r *backupRig) findFault(code string) string {
	r.t.Helper()
	findings := check.Must(r.Status(r.t.Context())).Findings
	at := slices.IndexFunc(findings, func(f wire.Finding) bool { return f.Code == code && f.Severity == wire.SeverityFault })
	if at < 0 {
		return ""
	}
	return fmt.Sprint(findings[at])
}

func (r *backupRig) repair() *backup.Report {
	r.t.Helper()
	cfg := r.config()
	cfg.All = true
	return new(check.Must(backup.Run(r.t.Context(), cfg)))
}

func flipText(text string) func(path string) error {
	return func(path string) error {
		content := check.Must(os.ReadFile(path))
		content[bytes.Index(content, []byte(text))] ^= 1
		return os.WriteFile(path, content, 0o600)
	}
}

func TestArchive_ReportsAndRepairsDamagedAttachments(t *testing.T) {
	check.E2E(t)
	for name, c := range map[string]struct {
		damage func(path string) error
		lost   []int // of the five calls
	}{
		"a header":   {flipText("call-1"), []int{1}},
		"a text":     {flipText("order-4"), []int{4}},
		"truncation": {func(path string) error { return os.Truncate(path, 0) }, []int{0, 1, 2, 3, 4}},
		"deletion":   {os.Remove, []int{0, 1, 2, 3, 4}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, indexes := newPrunedCalls(t)
			path := check.Must(filepath.Glob(r.path("attachments/00000001-*")))[0]
			check.NoError(t, c.damage(path))

			r.wantResponse(fmt.Sprintf("/v1/proofs/%d/attachments", indexes[4]), http.StatusServiceUnavailable, "archive")
			if fault := r.findFault("archive-unreadable"); !strings.Contains(fault, path) {
				t.Errorf("the fault is %q, want it to name %s", fault, path)
			}
			if _, err := r.auditAndCheck(); !strings.Contains(fmt.Sprint(err), path) {
				t.Errorf("the audit gives %v, want it to name %s", err, path)
			}

			// The loss is reported once.
			repaired := r.repair()
			check.ErrorIs(t, repaired.Err(), backup.ErrIncomplete)
			check.Equal(t, repaired.Lost, len(c.lost))
			check.NoError(t, r.repair().Err(), new(r.runBackup()).Err())

			for i, index := range indexes {
				served := check.Must(r.Attachments(t.Context(), fmt.Sprint(index), ""))
				check.Equal(t, len(served) == 0, slices.Contains(c.lost, i))
			}
			r.prune()
			check.Equal(t, r.findFault("archive-unreadable"), "")

			want := audit.MissingInputs{Count: int64(len(c.lost)), FirstEntry: indexes[c.lost[0]], Accepted: int64(len(c.lost))}
			check.Equal(t, check.Must(r.auditAndCheck()).Inputs, want)
			cfg := audit.Config{Source: r, Store: store.NewMemory(), Analyzer: leaderanalysis.NewEngine()}
			check.Equal(t, check.Must(audit.Run(t.Context(), cfg)).MissingInputs, want)
		})
	}
}

func TestArchive_ReportsDamagedEntriesUntilRestored(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r, _ := newPrunedCalls(t)
	path := r.path("tile/entries/000")
	intact := check.Must(os.ReadFile(path))

	// The second is well-formed, so only the ledger's hashes expose it.
	for _, damaged := range [][]byte{intact[:100], check.Must(os.ReadFile(r.path("tile/entries/001")))} {
		check.NoError(t, os.WriteFile(path, damaged, 0o600))
		r.wantResponse("/v1/entries/1", http.StatusServiceUnavailable, "archive")
		r.prune()
		if fault := r.findFault("archive-unreadable"); !strings.Contains(fault, path) {
			t.Errorf("the fault is %q, want it to name %s", fault, path)
		}

		check.NoError(t, os.WriteFile(path, intact, 0o600))
		r.prune()
		check.Equal(t, r.findFault("archive-unreadable"), "")
	}
}

func TestArchive_IsAFaultWhileMissing(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r, _ := newPrunedCalls(t)

	check.NoError(t, os.Rename(string(r.dir), string(r.dir)+".away"))
	r.prune()
	if fault := r.findFault("archive-unreadable"); !strings.Contains(fault, "mounted") {
		t.Errorf("the fault is %q, want advice to mount the archive", fault)
	}

	check.NoError(t, os.Rename(string(r.dir)+".away", string(r.dir)))
	r.prune()
	check.Equal(t, r.findFault("archive-unreadable"), "")
}

func TestBackup_CopiesEntriesDespiteDamagedAttachment(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.submitCall("old", "damaged")
	r.appendEntries(300)
	last := r.submitCall("new", "intact")
	check.NoError(t, flipText("damaged")(filepath.Join(r.node.DataDir(), "attachments", "00000001")))

	report := r.runBackup()
	check.ErrorIs(t, report.Err(), backup.ErrIncomplete)
	check.Equal(t, report.Entries > last, true)
	check.Equal(t, report.MissingInputs.Count, 1)
	check.Equal(t, len(check.Must(r.dir.Attachments(last))), 1)

	// Another voter may have it, so the loss is not accepted.
	check.Equal(t, r.repair().Lost, 0)
}

func TestBackup_NamesDamagedSnapshotOfNode(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(1)
	r.runBackup()
	r.prune()

	path := check.Must(filepath.Glob(filepath.Join(r.node.DataDir(), "*.snapshots", "*")))[0]
	check.NoError(t, os.RemoveAll(r.path("snapshots")), os.Truncate(path, check.Must(os.Stat(path)).Size()-1))

	report := r.runBackup()
	check.ErrorIs(t, report.Err(), backup.ErrIncomplete)
	if node := check.Must(r.Status(t.Context())).Node; !strings.Contains(report.Damage, path) || !strings.Contains(report.Damage, node) {
		t.Errorf("the backup reports %q, want it to name %s and %s", report.Damage, node, path)
	}

	r.prune()
	check.NoError(t, new(r.runBackup()).Err())
	check.Equal(t, len(check.Must(r.dir.Snapshots().List())), 1)
}

func TestBackup_KeepsReportingDamageThatErasureSalvaged(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r, indexes := newPrunedCalls(t)
	path := check.Must(filepath.Glob(r.path("attachments/00000001-*")))[0]
	check.NoError(t, os.Remove(path))

	operator := (&fsmtest.Federation{Document: r.node.Document}).Keyholder(r.node.Operator, r.node.Clock.Wall().UnixMilli())
	operator.AgentID = client.Operator(r.node.Operator).AgentID
	r.mustAccept(operator.Sign(action.AttachmentErase, map[string]any{"region": "a", "session": "call-0"}, ""))
	for range 2 {
		check.ErrorIs(t, new(r.runBackup()).Err(), backup.ErrIncomplete)
	}

	r.wantResponse(fmt.Sprintf("/v1/proofs/%d/attachments", indexes[4]), http.StatusServiceUnavailable, "archive")
	r.prune()
	_, err := r.auditAndCheck()
	if fault := r.findFault("archive-unreadable"); !strings.Contains(fault, path) || !strings.Contains(fmt.Sprint(err), path) {
		t.Errorf("the fault is %q and the audit gives %v, want both to name %s", fault, err, path)
	}

	check.Equal(t, r.repair().Lost, 4)
	check.NoError(t, new(r.runBackup()).Err())
	r.prune()
	check.Equal(t, r.findFault("archive-unreadable"), "")
}

func TestBackup_AcceptsNoLossWhileArchiveIsUnmounted(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r, indexes := newPrunedCalls(t)
	archive := string(r.dir)
	r.dir = backup.Dir(t.TempDir())
	r.runBackup()

	check.NoError(t, os.Remove(check.Must(filepath.Glob(r.path("attachments/00000001-*")))[0]))
	check.NoError(t, os.Rename(archive, archive+".away"))
	repaired := r.repair()
	check.ErrorIs(t, repaired.Err(), backup.ErrIncomplete)
	check.Equal(t, repaired.Lost, 0)

	check.NoError(t, os.Rename(archive+".away", archive), r.repair().Err())
	check.Equal(t, len(check.Must(r.dir.Attachments(indexes[0]))), 1)
}

func TestBackup_OmitsErasedTextOfRestoredFile(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	index := r.submitCall("s", "secret")
	r.runBackup()
	path := check.Must(filepath.Glob(r.path("attachments/00000001-*")))[0]
	older := check.Must(os.ReadFile(path))

	r.erase("session", "s")
	r.runBackup()
	check.NoError(t, os.WriteFile(path, older, 0o600))
	check.Equal(t, len(check.Must(r.dir.Attachments(index))), 0)

	check.NoError(t, r.repair().Err())
	check.Equal(t, bytes.Contains(check.Must(os.ReadFile(path)), []byte("secret")), false)
}
