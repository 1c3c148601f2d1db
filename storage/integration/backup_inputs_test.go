package integration_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

func inputOf(order string) *attachment.Attachment {
	return &attachment.Attachment{Text: fmt.Sprintf(`{"order":%q}`, order)}
}

// submitCall submits a tool call with an attached input in a new session, and returns its ledger index.
func (r *backupRig) submitCall(session, order string) int64 {
	r.t.Helper()
	check.Must(r.OpenSession(r.t.Context(), session, r.agent.Signer))

	input := inputOf(order)
	data := check.Must(pci.FromGo(map[string]any{
		"session": session, "to": "computing", "tool": "lookup", "input": check.Must(input.Digest()).Fields(),
	}))
	proof := check.Must(r.Complete(r.t.Context(), &client.Payload{Action: action.SessionTransition, Data: data}, r.agent.Signer))
	proof.Attachments = append(proof.Attachments, *input)

	return *check.Must(r.Submit(r.t.Context(), proof.Submission())).Index
}

func (r *backupRig) erase(selector string, value any) {
	r.t.Helper()
	fields := map[string]any{"region": "a", selector: value}
	r.mustSubmitFields(action.AttachmentErase, fields, client.Sender{Key: r.node.Operator})
}

func TestBackup_CountsInputsMissingWithoutErasure(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)

	r.submitCall("kept", "kept")
	r.appendEntries(300)
	r.runBackup()

	r.submitCall("by-digest", "erased by digest")
	r.erase("attachments", []any{fmt.Sprintf("%x", inputOf("erased by digest").Sum())})
	r.submitCall("by-session", "erased by session")
	r.erase("session", "by-session")
	lost := []int64{r.submitCall("first", "lost 1"), r.submitCall("second", "lost 2")}
	want := audit.MissingInputs{Count: 2, FirstEntry: lost[0], Unaccepted: lost}

	// The second run has no new entries, and must still report the loss.
	r.lostText = "lost"
	r.runBackup()
	report := r.runBackup()
	check.ErrorIs(t, report.Err(), backup.ErrIncomplete)

	contents := check.Must(r.auditAndCheck())
	if contents.Missing != want.Count {
		t.Errorf("the backup has %v, want %d missing", contents, want.Count)
	}

	audited := check.Must(audit.Run(t.Context(), audit.Config{
		Source: r, Store: store.NewMemory(), Analyzer: leaderanalysis.NewEngine(),
	}))
	for name, got := range map[string]audit.MissingInputs{
		"backup": report.MissingInputs, "audit of the backup": contents.Inputs, "audit of the node": audited.MissingInputs,
	} {
		if !reflect.DeepEqual(got, want) {
			t.Errorf("the %s counts %+v, want %+v", name, got, want)
		}
	}

	r.lostText = ""
	check.NoError(t, new(r.runBackup()).Err())
	if contents := check.Must(r.auditAndCheck()); contents.Missing != 0 {
		t.Errorf("after a run against an intact voter, the backup has %v, want none missing", contents)
	}
}

func TestBackup_FetchesMissingInputsAfterPruning(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	archive := t.TempDir()
	options := nodetest.Options{DaysAgo: agedDays, Configure: nodetest.WithRetention(2, archive)}
	r := newBackupRigWith(t, options, fsmtest.ShortHistory)

	input := inputOf("old")
	agent := r.node.Agent()
	data := map[string]any{"region": "a", "session": "s", "tool": "lookup", "input": check.Must(input.Digest()).Fields()}
	r.mustAccept(agent.Sign(action.SessionTransition, data, agent.Document), *input)
	for range agedDays {
		check.Must(r.node.PassDay(t.Context(), sessionsPerDay))
	}

	// The archive is complete, so the node prunes, but the other backup has only had a read replica.
	toArchive := r.config()
	toArchive.Dir = backup.Dir(archive)
	fromReplica := r.config()
	fromReplica.Source = replicaSource{r}
	check.Must(backup.Run(t.Context(), toArchive))
	check.Must(backup.Run(t.Context(), fromReplica))
	if first, why := r.prune(); first == 0 {
		t.Fatalf("the node has not pruned: %s", why)
	}

	if got := r.runBackup().MissingInputs; got.Count != 0 {
		t.Errorf("a run against the voter leaves %+v, want no input missing", got)
	}
}

// replicaSource is a node that claims to be a read replica.
type replicaSource struct{ *backupRig }

func (s replicaSource) Status(ctx context.Context) (*wire.Status, error) {
	status, err := s.backupRig.Status(ctx)
	if err == nil {
		status.Role = wire.RoleReadReplica
	}
	return status, err
}

func TestBackup_RemembersInputsThatReadReplicaLacked(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	lost := r.submitCall("s", "lost")
	want := audit.MissingInputs{Count: 1, FirstEntry: lost, Unaccepted: []int64{lost}}

	cfg := r.config()
	cfg.Source = replicaSource{r}
	for range 2 {
		check.NoError(t, new(check.Must(backup.Run(t.Context(), cfg))).Err())
	}

	r.lostText = "lost"
	if got := r.runBackup().MissingInputs; !reflect.DeepEqual(got, want) {
		t.Errorf("the first run against a voter counts %+v, want %+v", got, want)
	}
}

func TestBackup_ErasesTextBehindDamagedHeader(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	for _, name := range []string{"damaged", "erased", "kept"} {
		r.submitCall(name+"-session", name+" order")
	}
	r.runBackup()

	for path, content := range r.readFiles() {
		if at := bytes.Index(content, []byte("damaged-session")); at >= 0 && strings.HasPrefix(path, "attachments/") {
			content[at] ^= 1
			r.must(os.WriteFile(r.path(path), content, 0o600))
		}
	}

	// The node cannot replace what the backup has lost.
	r.lostText = "order"
	r.erase("session", "erased-session")
	r.runBackup()

	for path, content := range r.readFiles() {
		if bytes.Contains(content, []byte("erased order")) {
			t.Errorf("the erased input is still in %s", path)
		}
	}
	if contents, _ := r.auditAndCheck(); contents.Present != 1 || contents.Damaged != 0 || contents.Missing != 1 {
		t.Errorf("the backup has %v, want the kept input present and the damaged one missing", contents)
	}
}
