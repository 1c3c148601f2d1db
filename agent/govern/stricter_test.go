package govern_test

import (
	"net/http"
	"slices"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// newSignedWorkstation returns a home whose approver has signed the default rules.
func newSignedWorkstation(t *testing.T, n *nodetest.Node) *Home {
	t.Helper()
	home, key := newSignedHome(t, settings.Enforce)
	check.NoError(t, home.Configure(func(c *settings.Config) { c.Nodes = []string{n.URL} }))
	check.NoError(t, home.Sign(key, nil, settings.SettingNodes))
	return home
}

// newVerifiedContainer returns a home whose invitation had the rules of [fsmtest.Rules], which the node's do not follow.
func newVerifiedContainer(t *testing.T, n *nodetest.Node) *Home {
	t.Helper()
	reported, err := newHome(t, n.URL).Refresh(t.Context())
	check.NoError(t, err)

	open := func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = true }
	agent := settings.Standalone{
		AgentID:  "bot",
		Key:      fsmtest.Key("bot"),
		URL:      n.URL,
		Client:   &http.Client{},
		Region:   reported.Region,
		Document: fsmtest.New(1, 1, fsmtest.Rules, open).Document,
	}
	home, err := openStandalone(t.Context(), t.TempDir()+"/volume", agent)
	check.NoError(t, err)
	return home
}

// TestApproval_IsRequiredByLocalRulesAlone uses a region that would accept the call without any approval.
func TestApproval_IsRequiredByLocalRulesAlone(t *testing.T) {
	check.E2E(t)

	asking := func(r effect.Rule) bool { return r.Decision == effect.Ask }
	every := func(effect.Rule) bool { return true }

	for name, c := range map[string]struct {
		open    func(*testing.T, *nodetest.Node) *Home
		removed func(effect.Rule) bool // from the region's rules
		rule    string
	}{
		"signed rules":   {newSignedWorkstation, asking, "uncommitted-work"},
		"verified rules": {newVerifiedContainer, asking, "edits"},
		"verified rules, and the region has none": {newVerifiedContainer, every, "edits"},
	} {
		t.Run(name, func(t *testing.T) {
			node := startRegion(t, func(d *federation.Document) {
				d.Constitution.Rules = slices.DeleteFunc(slices.Clone(d.Constitution.Rules), c.removed)
			})
			home := c.open(t, node)
			_, err := home.Refresh(t.Context())
			check.NoError(t, err)

			attempt := func() govern.Decision {
				call := callFromEvent(t, bashBefore("s", store.NewID(), askedCommand))
				call.Agent = "bot"
				return home.Before(t.Context(), call)
			}
			wantWaiting := func(when string) string {
				decision := attempt()
				if decision.Approval == "" || decision.Rule != c.rule {
					t.Fatalf("%s: %+v, want that the call waits because of %s", when, decision, c.rule)
				}
				return decision.Approval
			}

			connectToRegion(t, node).approve(home, wantWaiting("at first"))
			if decision := attempt(); decision.Verdict != effect.Allow {
				t.Fatalf("after a signature: %+v, want that the call runs", decision)
			}
			records := logLines(t, home)
			signer := client.Operator(node.Operator).AgentID
			if got := records[len(records)-1].Approver; got != signer {
				t.Errorf("the log names the approver %q, want %s", got, signer)
			}

			wantWaiting("after the approval was used")
		})
	}
}
