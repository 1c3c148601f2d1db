package record

import (
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/test/kit/check"
)

func TestDecodePending_SkipsCallOfAnotherRecord(t *testing.T) {
	call := []byte(`{"record":"a"}`)
	check.Equal(t, len(decodePending([]store.Pending{{Record: "a", Call: call}})), 1)
	check.Equal(t, len(decodePending([]store.Pending{{Record: "b", Call: call}})), 0)
}

func TestIsRunning_RequiresSameRecord(t *testing.T) {
	r := newRecorder(t)
	att := allowedAttempt(r, refundCall(hookEvent))
	savePending(t, r, att.Pending)

	check.Equal(t, r.IsRunning(att, att.Line.ID), true)
	check.Equal(t, r.IsRunning(att, "another record"), false)
}

func TestFindPending_RequiresSameSessionAndTool(t *testing.T) {
	r, running := newRecorder(t), refundCall(hookEvent)
	running.ID = ""
	savePending(t, r, allowedAttempt(r, running).Pending)

	for name, c := range map[string]struct {
		change func(*policy.Call)
		want   bool
	}{
		"the same call":   {func(*policy.Call) {}, true},
		"another session": {func(c *policy.Call) { c.Session = "t" }, false},
		"another tool":    {func(c *policy.Call) { c.Tool = "pay" }, false},
	} {
		t.Run(name, func(t *testing.T) {
			reported := *running
			c.change(&reported)

			var found *Pending
			check.NoError(t, r.home.Store.View(func(tx *store.Tx) { found = r.findPending(tx, &reported, "") }))
			check.Equal(t, found != nil, c.want)
		})
	}
}
