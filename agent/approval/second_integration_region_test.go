package approval_test

import (
	"testing"
	"time"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestIsCallRunning_RequiresApprovalOfThisCall(t *testing.T) {
	own, other := new(int64(stepEntry)), new(int64(stepEntry-1))
	for name, c := range map[string]struct {
		approval wire.Approval
		want     bool
	}{
		"spent by this call":     {wire.Approval{Call: "ab", Once: true, Spent: own}, true},
		"spent by another entry": {wire.Approval{Call: "ab", Once: true, Spent: other}, false},
		"not spent":              {wire.Approval{Call: "ab", Once: true}, false},
		"for another call":       {wire.Approval{Call: "cd", Once: true, Spent: own}, false},
		"reusable":               {wire.Approval{Call: "ab", Until: fromNow(time.Hour)}, true},
		"reusable, but expired":  {wire.Approval{Call: "ab", Until: fromNow(-time.Hour)}, false},
		"reusable, but ended":    {wire.Approval{Call: "ab", Until: fromNow(time.Hour), Spent: other}, false},
		"standing":               {wire.Approval{Call: "ab", Rule: "payment"}, true},
		"standing, but ended":    {wire.Approval{Call: "ab", Rule: "payment", Spent: other}, false},
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			region.update(func(s *regionState) { s.approvals = []wire.Approval{c.approval} })
			check.Equal(t, h.Approvals().IsCallRunning(t.Context(), "ab", "session"), c.want)
		})
	}
}

func TestIsCallRunning_RequiresRecentCallWithoutResult(t *testing.T) {
	for name, c := range map[string]struct {
		state          string
		logTime, clock time.Duration // of the call's entry, from now
		want           bool
	}{
		"running":                     {"computing", -5 * time.Minute, 0, true},
		"finished":                    {"validated", 0, 0, false},
		"too old":                     {"computing", -11 * time.Minute, 0, false},
		"log time is ahead":           {"computing", time.Hour, 0, true},
		"too old, and log time ahead": {"computing", time.Hour, -11 * time.Minute, false},
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			region.update(func(s *regionState) {
				s.session.Last.State = c.state
				s.session.Opened = fromNow(c.logTime)
				s.entry = wire.Entry{Time: fromNow(c.logTime), ClockTime: fromNow(c.clock)}
			})
			check.Equal(t, h.Approvals().IsCallRunning(t.Context(), "", "session"), c.want)
		})
	}
}
