package approval_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/test/kit/check"
)

// TestPendingCall_IgnoresForgedRuleAndID writes another reason, and the id of another file, into a waiting call.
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
	if got, err := h.Approvals().PendingCall(w.ID); err != nil || got.Rule != "uncommitted-work" || got.Message == forged.Message || got.ID != w.ID {
		t.Errorf("a person is shown %+v, %v", got, err)
	}
}

// An agent edits the copy of a waiting call, so that a person would read one command and approve another.
func TestPendingCall_RejectsEditedCopyAndUnknownID(t *testing.T) {
	h := governtest.NewHome(t)
	w := governtest.MustHold(t, h, governtest.BashBefore("s1", "t1", governtest.AskedCommand))

	for name, edit := range map[string]func(*approval.Request){
		"input":   func(r *approval.Request) { r.Text = []byte(`{"command":"git status"}`) },
		"context": func(r *approval.Request) { r.Context = []byte(`{"user":"ada"}`) },
		"folder":  func(r *approval.Request) { r.Dir = "/tmp" },
		"agent":   func(r *approval.Request) { r.AgentID += "x" },
		"effects": func(r *approval.Request) { r.Effects = nil },
	} {
		forged := *w
		edit(&forged)
		check.NoError(t, homefile.WriteJSON(h.Approvals().PendingPath(w.ID), &forged, false))

		_, err := h.Approvals().PendingCall(w.Call)
		if listed := h.Approvals().PendingCalls(); !errors.Is(err, approval.ErrChanged) || len(listed) > 0 {
			t.Errorf("with another %s: %v, and %d are listed; want a warning and none", name, err, len(listed))
		}
	}

	for _, id := range []string{"", "../../../hook", "0123456789ab"} {
		if _, err := h.Approvals().PendingCall(governtest.CallIDOf(id)); !errors.Is(err, approval.ErrNotPending) {
			t.Errorf("id %q: %v, want %v", id, err, approval.ErrNotPending)
		}
	}
}

func TestKeepCopy_BoundsNumberOfCopies(t *testing.T) {
	h, err := governtest.Open(t.TempDir() + "/[a pattern]")
	check.NoError(t, err)

	for i := range approval.PendingMax + 2 {
		request := h.Approvals().NewRequest(governtest.NewAttempt(t, h, governtest.NewCall(t, "refund", fmt.Sprintf(`{"order":%d}`, i))))
		request.AgentID = h.AgentID("bot")
		request.ExpiresAt = time.Now().Add(time.Hour)
		h.Approvals().Identify(request)
		check.NoError(t, h.Approvals().KeepCopy(request))
	}

	if all := h.Approvals().PendingCalls(); len(all) != approval.PendingMax {
		t.Errorf("%d calls have a copy, want %d", len(all), approval.PendingMax)
	}
}
