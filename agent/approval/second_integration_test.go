package approval_test

import (
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// sharingCase says how a second integration's attempt differs from the call that the first one has allowed.
type sharingCase struct {
	call    func(*policy.Call)
	ruling  func(*policy.Ruling)
	pending func(*record.Pending)
	want    bool
}

// run checks whether second, in another process, shares the receipt of the only pending call. It first
// rewrites that call in the store so that it seems to match, as an agent could.
func (c sharingCase) run(t *testing.T, h *governtest.Home, second *policy.Call) {
	t.Helper()
	if c.call != nil {
		c.call(second)
	}
	att, inquiry := governtest.NewInquiry(t, governtest.Reopen(t, h), second)
	if c.ruling != nil {
		c.ruling(att.Ruling)
	}

	governtest.UpdateStore(t, h, func(tx *store.Tx) {
		row := tx.AllPending()[0]
		tx.DeletePending(row.Key, row.Record)

		var first record.Pending
		check.NoError(t, json.Unmarshal(row.Call, &first))
		first.Input, first.Tool = att.Pending.Input, second.Tool
		if c.pending != nil {
			c.pending(&first)
		}
		row.Key, row.Session, row.Call = att.Pending.Key, second.Session, homefile.Marshal(&first)
		tx.PutPending(row)
	})

	response, err := inquiry.Resolve(t.Context())
	check.NoError(t, err)
	check.Equal(t, response.Verdict == effect.Allow, c.want)
}

func parseJSON(text string) pci.Value { return check.Must(policy.ParseInput([]byte(text))) }

func TestSecondIntegration_SharesOnlyApprovedCall(t *testing.T) {
	for name, c := range map[string]sharingCase{
		"the same call":     {want: true},
		"another ID":        {call: func(c *policy.Call) { c.ID = "other" }},
		"another tool":      {call: func(c *policy.Call) { c.Tool = "mcp__bank__refund" }},
		"another input":     {call: func(c *policy.Call) { c.Input = parseJSON(`{"amount":900}`) }},
		"another directory": {call: func(c *policy.Call) { c.Dir = "/home/ada/other" }},
		"another session":   {pending: func(p *record.Pending) { p.Session = "other" }},
		"another approval":  {pending: func(p *record.Pending) { p.Data.Approval = "other" }},
		"a further rule": {ruling: func(r *policy.Ruling) {
			r.ApprovalRules = append(r.ApprovalRules, &effect.Rule{Name: "further", Decision: effect.Ask})
		}},
		"another amount": {ruling: func(r *policy.Ruling) {
			rule := *r.ApprovalRules[0]
			rule.Above.Sum = "amount"
			r.ApprovalRules, r.Amounts = []*effect.Rule{&rule}, map[string]int64{"amount": 900}
		}},
		"a further effect": {ruling: func(r *policy.Ruling) {
			further := r.Effects[0]
			further.Where = effect.Remote
			further.Labels = "further"
			r.Effects = append(r.Effects, further)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			region.update(func(s *regionState) { s.approvals = []wire.Approval{{Call: "other", Rule: "payment"}} })
			hook, adapter := governtest.CallAtTwoIntegrations(t, "adapter", "refund")
			region.runApproved(t, h, hook)
			c.run(t, h, adapter)
		})
	}
}

func TestSecondIntegration_DoesNotShareApprovalSpentByAnotherEntry(t *testing.T) {
	for name, spentBy := range map[string]int64{"this entry": stepEntry, "another entry": stepEntry - 1} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			hook, proxy := governtest.CallAtTwoIntegrations(t, "proxy", "refund")
			region.runApproved(t, h, hook)

			region.update(func(s *regionState) { s.approvals[0].Spent = &spentBy })
			sharingCase{want: spentBy == stepEntry}.run(t, h, proxy)
		})
	}
}

func TestSecondIntegration_RequiresSameContextAndToolVersion(t *testing.T) {
	for name, c := range map[string]sharingCase{
		"the same call":        {want: true},
		"no context":           {call: func(c *policy.Call) { c.Context = pci.Value{} }},
		"another conversation": {call: func(c *policy.Call) { c.Conversation = "eve" }},
		"another definition":   {call: func(c *policy.Call) { c.Definition = "v2" }},
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			first, _ := governtest.CallAtTwoIntegrations(t, "adapter", "refund")
			first.Context, first.Conversation, first.Definition = parseJSON(`{"user":"ada"}`), "ada", "v1"
			region.runApproved(t, h, first)

			sdk := *first
			sdk.Event = ""
			c.run(t, h, &sdk)
		})
	}
}

func TestSecondIntegration_SharesOnlyCallThatModelWrote(t *testing.T) {
	for name, c := range map[string]sharingCase{
		"the same call":   {want: true},
		"another ID":      {call: func(c *policy.Call) { c.ID = "other" }},
		"another command": {call: func(c *policy.Call) { c.Input = parseJSON(`{"command":"git reset --hard @~9"}`) }},
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			gateway, hook := governtest.CallAtGatewayAndHook(t, "claude-code", governtest.AskedCommand)
			region.runApproved(t, h, gateway)
			c.run(t, h, hook)
		})
	}
}

func TestSecondIntegration_SharesOnlyStandingApprovalThatCoversCall(t *testing.T) {
	shop, other := governtest.MakeTwoProjects(t)
	check.NoError(t, os.Mkdir(shop+"/here", homefile.DirMode), os.Symlink(other, shop+"/src/here"))
	for name, c := range map[string]sharingCase{
		"the same project": {want: true},
		"another project":  {call: func(c *policy.Call) { c.Dir = other }},
		"another approval": {pending: func(p *record.Pending) { p.Data.Approval = "other" }},
		"a nested link":    {call: func(c *policy.Call) { c.Dir = shop + "/src" }},
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			grantStanding(t, h, "check-skipped", shop)
			region.update(func(s *regionState) {
				s.approvalKind = outcome.ApprovalStanding
				s.approvals = []wire.Approval{{Call: "other", Rule: "payment"}}
			})

			// From the project's root, the path is inside the project. From src, it leads to the other one.
			hook := governtest.CommandIn(t, governtest.Bot, shop, "git -C here commit --no-verify")
			hook.Event, hook.CanAsk = "PreToolUse", false
			governtest.WantVerdict(t, h, "at the hook", hook, effect.Allow)

			// Otherwise the second integration could use the standing approval by itself.
			region.update(func(s *regionState) { s.rejection = outcome.ReasonApprovalDiffers })
			adapter := *hook
			adapter.Event = "begin"
			c.run(t, h, &adapter)
		})
	}
}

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
