package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// All voters are replaced, and the region gets new keys, while an invitation, a profile and a read replica are unused.
// Only the last of the old addresses still leads to a voter.
func TestVoterChange_ClientsOutliveAllVoters(t *testing.T) {
	for _, regions := range []int{1, 2} {
		t.Run(fmt.Sprint(regions, " regions"), func(t *testing.T) {
			withTestbed(t, func(c *world.Config) { c.Regions, c.ReadReplicas = regions, 1 }, outliveAllVoters)
		})
	}
}

func outliveAllVoters(t *testing.T, w *testbed) {
	invitation := w.inviteNode(t, grant.Invite{Name: "pods", Role: grant.Agent, Max: 2}).Invitation
	redeem := func(name string) (*connect.Enrollment, error) {
		key := fsmtest.Key(name)
		h, err := w.Net.NewHost(p2p.HostKey(key))
		check.NoError(t, err)
		defer h.Close()

		return connect.Redeem(t.Context(), h, invitation, grant.Invitee{Key: key})
	}

	_, err := redeem("early")
	check.NoError(t, err)
	profile := &connect.Profile{Key: fsmtest.Key("early"), Document: w.Fed.Document, Region: "a"}

	replica := w.Nodes("a")[3]
	lastAddress := w.Voters("a")[2].Host.Addrs()[0].String()
	check.NoError(t, replica.Stop())

	fault, err := NewFault(FaultConfig{Kind: "replace-voters", Share: 1})
	check.NoError(t, err)
	check.NoError(t, fault.Begin(w))
	check.NoError(t, w.Within(t.Context(), 2*time.Minute, "the founders to be replaced", func() (bool, error) {
		return w.advanceSuccessions(t.Context())
	}))
	w.adoptDocument(t, func(d *federation.Document) { check.NoError(t, w.RenewKeys(d, "a", w.Voters("a"))) })

	if _, err := redeem("too early"); err == nil {
		t.Fatal("the invitation works although none of its addresses leads to the region")
	}

	w.Net.Route(lastAddress, w.Voters("a")[0].ID)
	if _, err := redeem("late"); err != nil {
		t.Errorf("the invitation no longer works: %v", err)
	}

	h, err := w.Net.NewHost(p2p.HostKey(profile.Key))
	check.NoError(t, err)
	defer h.Close()
	if _, err := profile.Rediscover(t.Context(), connect.Options{Host: h}); err != nil {
		t.Errorf("the profile no longer works: %v", err)
	}

	w.Config.Configure = func(_ *world.Node, c *node.Config) { c.Join = nil }
	check.NoError(t, replica.Start(t.Context()))
	index := w.mustSubmit(t, "a", 1)
	w.waitFor(t, time.Minute, "the read replica to follow the new voters", func() bool {
		return replica.Running().NotReady() == "" && replica.Running().RaftStatus().Entries > index
	})
}
