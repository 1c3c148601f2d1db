package integration_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// approveAlways signs a standing approval of the rule check-skipped for the agents "a" and "b".
func approveAlways(t *testing.T, n *nodetest.Node, h *governtest.Home, project string) *approval.StandingApproval {
	t.Helper()
	c, err1 := client.New(client.Config{URLs: []string{n.URL}})
	s, err2 := h.Approvals().NewStanding("check-skipped", project, "")
	check.NoError(t, err1, err2, h.Outbox().EnsureRegistered(t.Context(), h.AgentID("a")), h.Outbox().EnsureRegistered(t.Context(), h.AgentID("b")))
	check.NoError(t, h.Approvals().ApproveStanding(s, func(g client.Grant) (string, error) {
		r, err := c.Approve(t.Context(), g, client.Operator(n.Operator))
		check.NoError(t, err)
		return "", r.Err()
	}))
	return s
}

func TestStandingApproval_CoversRuleInItsProject(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	registerAttended(t, h, n, "a")
	registerAttended(t, h, n, "b")
	shop, other := governtest.MakeTwoProjects(t)
	s := approveAlways(t, n, h, shop)
	c := governtest.CommandIn(t, "a", shop+"/src", governtest.SkipsCheck)
	governtest.WantVerdict(t, h, "in the project", c, effect.Allow)
	governtest.WantVerdict(t, h, "a repeat", c, effect.Allow)
	check.NoError(t, h.After(t.Context(), c, govern.Result{Output: []byte("{}")}))
	if r := governtest.LogLines(t, h); len(r) != 1 || !r[0].Standing || r[0].Approval != s.ID || r[0].Approver == "" || r[0].Result != store.ResultDone {
		t.Errorf("the log has %+v, want one call with a standing approval and its signer", r)
	}

	unattended := governtest.CommandIn(t, "b", shop, "git push --no-verify")
	unattended.CanAsk = false
	governtest.WantVerdict(t, h, "another agent", unattended, effect.Allow)
	governtest.WantVerdict(t, h, "another project", governtest.CommandIn(t, "a", other, governtest.SkipsCheck), effect.Ask)
	governtest.WantVerdict(t, h, "through a link", governtest.CommandIn(t, "a", shop+"/link", governtest.SkipsCheck), effect.Ask)
	governtest.WantVerdict(t, h, "after cd", governtest.CommandIn(t, "a", shop, "cd ../other; "+governtest.SkipsCheck), effect.Ask)
	governtest.Flush(t, h)
	if text := fmt.Sprint(readLedger(t, n)); !strings.Contains(text, s.ID) || strings.Contains(text, shop) {
		t.Errorf("the ledger must have the approval's id, and not its project: %s", text)
	}
	if all, err := h.Approvals().StandingApprovals(t.Context()); err != nil || len(all) != 2 || all[1].Project != shop || all[1].Rule != s.Rule {
		t.Errorf("the list is %+v (%v), want the approval for two agents", all, err)
	}

	check.NoError(t, n.Down())
	governtest.WantVerdict(t, h, "without the region", governtest.CommandIn(t, "a", shop, governtest.SkipsCheck), effect.Ask)
}

// TestStandingApproval_CannotBeForged changes files as an agent might.
func TestStandingApproval_CannotBeForged(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	registerAttended(t, h, n, "a")
	registerAttended(t, h, n, "b")
	shop, other := governtest.MakeTwoProjects(t)
	s := approveAlways(t, n, h, shop)
	asks := func(when, agent, rule, project, command string) {
		t.Helper()
		forged, err := h.Approvals().NewStanding(rule, project, "")
		check.NoError(t, err)
		check.NoError(t, homefile.WriteJSON(h.Approvals().StandingPath(forged.ID, h.AgentID(agent)), s, false))
		governtest.WantVerdict(t, h, when, governtest.CommandIn(t, agent, project, command), effect.Ask)
	}
	asks("copied to another project", "a", s.Rule, other, governtest.SkipsCheck)
	asks("copied to another rule", "a", "publish-package", shop, "npm publish")
	check.NoError(t, os.Rename(shop, shop+".old"), os.Rename(other, shop))
	asks("another project at the same path", "a", s.Rule, shop, governtest.SkipsCheck)
	check.NoError(t, os.Rename(shop, other), os.Rename(shop+".old", shop))

	changed := settings.DefaultPolicy()
	changed.Region = "a"
	changed.Rules[slices.IndexFunc(changed.Rules, func(r effect.Rule) bool { return r.Name == s.Rule })].Match.Does = []effect.Verb{
		"write", "run",
	}
	check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), changed, false))
	asks("a changed rule", "a", s.Rule, shop, governtest.SkipsCheck)
	check.NoError(t, os.RemoveAll(h.Path(settings.FilePolicy)))
	governtest.WantVerdict(t, h, "as it was signed", governtest.CommandIn(t, "a", shop, governtest.SkipsCheck), effect.Allow)

	check.NoError(t, os.Remove(h.Approvals().StandingPath(s.ID, h.AgentID("b"))), h.Approvals().EndStanding(t.Context(), s.ID[:approval.StandingIDDigits]))
	asks("put back after its end", "a", s.Rule, shop, governtest.SkipsCheck)
	asks("hidden during its end", "b", s.Rule, shop, governtest.SkipsCheck)
	if err := h.Approvals().EndStanding(t.Context(), s.ID); err == nil {
		t.Error("an approval was ended twice")
	}
}
