package approval_test

import (
	"testing"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func requestMemory(t *testing.T, m *approval.Manager, until time.Time) *approval.Request {
	t.Helper()
	request, err := m.MemoryRequest(governtest.Bot, "/shop", &client.Note{Scope: "person", Text: "x", Until: until})
	check.NoError(t, err)
	return request
}

func TestMemoryRequest_ReusesFirstAttemptUntilItExpires(t *testing.T) {
	for name, c := range map[string]struct {
		age, lifetime time.Duration
		isReused      bool
	}{
		"recent":           {time.Hour, time.Hour, true},
		"too old":          {49 * time.Hour, time.Hour, false},
		"the note is over": {time.Hour, -time.Minute, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := governtest.NewHome(t).Approvals()
			first := requestMemory(t, m, time.Now().Add(c.lifetime))
			first.At = time.Now().Add(-c.age).UTC().Format(time.RFC3339Nano)
			check.NoError(t, m.SetMemoryPending(t.Context(), first, true))

			check.Equal(t, requestMemory(t, m, time.Time{}).At == first.At, c.isReused)
		})
	}
}

// The call ID of a memory is not the digest of the whole request, so the rest of a local copy needs its own checks.
func TestPendingCall_RejectsEditedMemory(t *testing.T) {
	for name, edit := range map[string]func(*approval.Request){
		"tool":    func(r *approval.Request) { r.Tool = "Bash" },
		"effects": func(r *approval.Request) { r.Effects = nil },
	} {
		t.Run(name, func(t *testing.T) {
			m := governtest.NewHome(t).Approvals()
			request := requestMemory(t, m, time.Time{})
			check.NoError(t, m.SaveCopy(request))
			_, err := m.PendingCall(request.Call)
			check.NoError(t, err, m.DeleteCopy(request))

			edit(request)
			check.NoError(t, m.SaveCopy(request))
			_, err = m.PendingCall(request.Call)
			check.ErrorIs(t, err, approval.ErrChanged)
		})
	}
}
