package approval_test

import (
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestResolve_AcceptsPromptOnlyIfRegionNeedNotCheck(t *testing.T) {
	daily := effect.Limit{Per: effect.Day}
	withRule := func(rule effect.Rule) func(*record.Attempt) {
		return func(att *record.Attempt) { att.Ruling.ApprovalRules = append(att.Ruling.ApprovalRules, &rule) }
	}
	for name, c := range map[string]struct {
		change func(*record.Attempt)
		want   effect.Verdict
	}{
		"attended":          {func(*record.Attempt) {}, effect.Ask},
		"not attended":      {func(att *record.Attempt) { att.Pending.Agent += "-other" }, effect.Deny},
		"no prompt":         {func(att *record.Attempt) { att.Call.CanAsk = false }, effect.Deny},
		"written ahead":     {func(att *record.Attempt) { att.WriteAhead = true }, effect.Deny},
		"licensed":          {func(att *record.Attempt) { att.Ruling.NeedsLicense = true }, effect.Deny},
		"unknown rule":      {func(att *record.Attempt) { att.Ruling.Rule = "new" }, effect.Deny},
		"named approver":    {withRule(effect.Rule{Decision: effect.Ask, By: effect.ByOwner}), effect.Deny},
		"limit that denies": {withRule(effect.Rule{Decision: effect.Deny, Above: daily}), effect.Deny},
	} {
		t.Run(name, func(t *testing.T) {
			h, _ := newHomeWithRegion(t)
			call := governtest.BashCall(t, governtest.AskedCommand)
			call.CanAsk = true

			att, inquiry := governtest.NewInquiry(t, h, call)
			governtest.MarkAttended(t, h, governtest.Bot)
			c.change(att)
			response, err := inquiry.Resolve(t.Context())
			check.NoError(t, err)
			check.Equal(t, response.Verdict, c.want)
		})
	}
}

func TestResolve_UsesStandingApprovalOnlyIfItDecidesCall(t *testing.T) {
	shop, _ := governtest.MakeTwoProjects(t)
	const command = governtest.SkipsCheck
	for name, c := range map[string]struct {
		agent, command string
		state          outcome.RequestState
		rules          []string
		want           effect.Verdict
	}{
		"covered":         {governtest.Bot, command, "", nil, effect.Allow},
		"another agent":   {"other", command, "", nil, effect.Deny},
		"another project": {governtest.Bot, "cd ../other && " + command, "", nil, effect.Deny},
		"rejected":        {governtest.Bot, command, outcome.RequestRejected, nil, effect.Deny},
		"a second rule":   {governtest.Bot, command, outcome.RequestPending, []string{"a", "b"}, effect.Deny},
	} {
		t.Run(name, func(t *testing.T) {
			h, region := newHomeWithRegion(t)
			grantStanding(t, h, "check-skipped", shop)
			region.update(func(s *regionState) {
				s.approvalKind = outcome.ApprovalStanding
				s.request.State, s.request.Rules = c.state, c.rules
			})
			check.Equal(t, resolve(t, h, governtest.CommandIn(t, c.agent, shop, c.command)), c.want)
		})
	}
}

func TestResolve_HoldsCallIfRegionRejectsStandingApproval(t *testing.T) {
	shop, _ := governtest.MakeTwoProjects(t)
	h, region := newHomeWithRegion(t)
	grantStanding(t, h, "check-skipped", shop)
	call := governtest.CommandIn(t, governtest.Bot, shop, governtest.SkipsCheck)
	region.update(func(s *regionState) { s.approvalKind = outcome.ApprovalStanding })
	check.Equal(t, resolve(t, h, call), effect.Allow)

	region.update(func(s *regionState) { s.rejection = outcome.ReasonApprovalSpent })
	check.Equal(t, resolve(t, h, call), effect.Deny)
}
