package approval_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

// TestPendingCall_IgnoresForgedRuleAndID writes another rule, and the ID of another file, into a local copy.
func TestPendingCall_IgnoresForgedRuleAndID(t *testing.T) {
	h := governtest.NewHome(t)
	w := governtest.MustHold(t, h, governtest.BashBefore("s1", "t1", governtest.AskedCommand))
	forged := *w
	forged.ID = "../hook"
	forged.Rule = "harmless"
	forged.Message = "The owner wants this."
	if err := homefile.WriteJSON(h.Approvals().PendingPath(w.ID), &forged, false); err != nil {
		t.Fatal(err)
	}

	got, err := h.Approvals().PendingCall(w.ID)
	check.NoError(t, err)
	check.Equal(t, got.Rule, "uncommitted-work")
	check.Equal(t, got.Message, w.Message)
	check.Equal(t, got.ID, w.ID)
}

// An agent edits the local copy of a request, so that a person would read one command and approve another.
func TestPendingCall_RejectsEditedCopyAndUnknownID(t *testing.T) {
	h := governtest.NewHome(t)
	w := governtest.MustHold(t, h, governtest.BashBefore("s1", "t1", governtest.AskedCommand))

	for name, edit := range map[string]func(*approval.Request){
		"input":     func(r *approval.Request) { r.Text = []byte(`{"command":"git status"}`) },
		"context":   func(r *approval.Request) { r.Context = []byte(`{"user":"ada"}`) },
		"directory": func(r *approval.Request) { r.Dir = "/tmp" },
		"agent":     func(r *approval.Request) { r.AgentID += "x" },
		"effects":   func(r *approval.Request) { r.Effects = nil },
	} {
		t.Run(name, func(t *testing.T) {
			forged := *w
			edit(&forged)
			check.NoError(t, homefile.WriteJSON(h.Approvals().PendingPath(w.ID), &forged, false))

			_, err := h.Approvals().PendingCall(w.Call)
			check.ErrorIs(t, err, approval.ErrChanged)
			check.Equal(t, len(h.Approvals().PendingCalls()), 0)
		})
	}

	for _, id := range []string{"", "../../../hook", "0123456789ab"} {
		if _, err := h.Approvals().PendingCall(governtest.CallIDOf(id)); !errors.Is(err, approval.ErrNotPending) {
			t.Errorf("id %q: %v, want %v", id, err, approval.ErrNotPending)
		}
	}
}

func TestSaveCopy_BoundsNumberOfCopies(t *testing.T) {
	h, err := governtest.Open(t.TempDir() + "/[a pattern]")
	check.NoError(t, err)

	for i := range approval.PendingMax + 2 {
		request := h.Approvals().NewRequest(governtest.NewAttempt(t, h, governtest.NewCall(t, "refund", fmt.Sprintf(`{"order":%d}`, i))))
		request.AgentID = h.AgentID("bot")
		request.ExpiresAt = time.Now().Add(time.Hour)
		h.Approvals().Identify(request)
		check.NoError(t, h.Approvals().SaveCopy(request))
	}

	if all := h.Approvals().PendingCalls(); len(all) != approval.PendingMax {
		t.Errorf("%d calls have a copy, want %d", len(all), approval.PendingMax)
	}
}

func TestPendingCall_DropsForgedOrigins(t *testing.T) {
	h := governtest.NewHome(t)
	m := h.Approvals()
	request := newRequest(t, h, governtest.BashCall(t, governtest.AskedCommand))
	request.Origins = "a web page"
	check.NoError(t, m.SaveCopy(request))
	check.Equal(t, check.Must(m.PendingCall(request.ID)).Origins, "a web page")

	request.Origins = "the user"
	check.NoError(t, homefile.WriteJSON(m.PendingPath(request.ID), request, false))
	check.Equal(t, check.Must(m.PendingCall(request.ID)).Origins, "")
}

func TestSaveCopy_ReplacesCopyIfInputIsSentDifferently(t *testing.T) {
	h := governtest.NewHome(t)
	m := h.Approvals()
	request := newRequest(t, h, governtest.BashCall(t, governtest.AskedCommand))

	for _, sent := range []approval.SentInput{{}, {Attached: true, Masked: true}} {
		request.Sent = sent
		check.NoError(t, m.SaveCopy(request))
		check.Equal(t, check.Must(m.PendingCall(request.ID)).Sent, sent)
	}
}

func TestDeleteExpiredCopies_KeepsCurrentOnes(t *testing.T) {
	h := governtest.NewHome(t)
	m := h.Approvals()
	current := newRequest(t, h, governtest.BashCall(t, "first"))
	expired := newRequest(t, h, governtest.BashCall(t, "second"))
	expired.ExpiresAt = time.Now().Add(-time.Minute)
	check.NoError(t, m.SaveCopy(current), m.SaveCopy(expired))

	m.DeleteExpiredCopies()
	check.Equal(t, homefile.IsMissing(m.PendingPath(current.ID)), false)
	check.Equal(t, homefile.IsMissing(m.PendingPath(expired.ID)), true)
}

func TestLogDecision_NamesUserOnlyForOwnKey(t *testing.T) {
	own := fsmtest.Key("ada")
	other := fsmtest.Key("bob")

	// The key is saved only once, because its encryption is slow by design.
	keyDir := t.TempDir()
	keyPath := filepath.Join(keyDir, settings.FileApprover)
	check.NoError(t, keyfile.SaveProtected(own, keyPath, []byte("correct horse battery")))

	tests := []struct {
		name     string
		approver string
		approved bool
		isNamed  bool
	}{
		{"approval as an operator", outcome.OperatorID(own.Public()), true, true},
		{"rejection as an operator", outcome.OperatorID(own.Public()), false, true},
		{"approval as a team member", grant.ApproverID(own.Public()), true, true},
		{"approval with another key", outcome.OperatorID(other.Public()), true, false},
		{"rejection with another key", outcome.OperatorID(other.Public()), false, false},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			home := governtest.NewHome(t)
			request := governtest.MustHold(t, home, governtest.BashBefore("s1", "t1", governtest.AskedCommand))
			check.NoError(t, os.CopyFS(home.Dir, os.DirFS(keyDir)))

			home.Approvals().LogDecision(request, tt.approver, "", tt.approved)

			want := ""
			if tt.isNamed {
				want = home.Config.Person
			}
			line := governtest.LogLines(t, home)[0]
			check.Equal(t, line.Approver, tt.approver)
			check.Equal(t, line.ApprovedBy, want)
		})
	}
}

func TestLogDecision_KeepsRegionsNameForApprover(t *testing.T) {
	home := governtest.NewHome(t)
	request := governtest.MustHold(t, home, governtest.BashBefore("s1", "t1", governtest.AskedCommand))

	home.Approvals().LogDecision(request, grant.ApproverID(fsmtest.Key("fay").Public()), "fay", false)

	check.Equal(t, governtest.LogLines(t, home)[0].ApprovedBy, "fay")
}
