package node

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

func TestOpenMembershipNeedsLoopback(t *testing.T) {
	const here = "/ip4/127.0.0.1/tcp/0"
	for _, c := range []struct {
		cfg  Config
		open bool
	}{
		{Config{Listen: []string{here, "/ip6/::1/udp/0/quic-v1"}, HTTP: "127.0.0.1:0"}, true},
		{Config{Listen: []string{here}, HTTP: "localhost:0"}, true},
		{Config{Listen: []string{here}, HTTP: "unix:///node.sock"}, true},
		{Config{Listen: []string{here, "/ip4/0.0.0.0/tcp/0"}}, false},
		{Config{Listen: []string{"/ip6/::/tcp/0"}}, false},
		{Config{Listen: []string{here}, Announce: []string{"/dns4/node.example.org/tcp/4420"}}, false},
		{Config{Listen: []string{here}, HTTP: ":8420"}, false},
		{Config{Listen: []string{here}, HTTP: "192.0.2.1:8420"}, false},
	} {
		c.cfg.DataDir, c.cfg.OpenAdmission = "home", fsmtest.Key("operator")
		if err := c.cfg.validate(); (err == nil) != c.open {
			t.Errorf("listen %v, announce %v, HTTP %q: %v",
				c.cfg.Listen, c.cfg.Announce, c.cfg.HTTP, err)
		}
	}
}

// TestARestartedNodeKnowsItsMembers: the address book is read before the ledger is open. Members that restart while no
// voter runs find each other only through it.
func TestARestartedNodeKnowsItsMembers(t *testing.T) {
	check.E2E(t)

	dir, fed := newHome(t)
	voter := startNode(t, dir)
	awaitReady(t, voter)
	operator := fed.Operator("a", time.Now().UnixMilli())
	member := startNode(t, memberHome(t, fed, operator, voter), voter.Addresses()...)
	awaitReady(t, member)
	closeNode(t, member)
	closeNode(t, voter)
	voter = startNode(t, dir)
	defer closeNode(t, voter)
	check.Eventually(t, check.Patience, "the voter knows the member", func() bool {
		return slices.Contains(voter.access.OwnRegion(), member.host.ID())
	})
}

// TestAMemberOfAnotherFederationIsTold: a federation that begins afresh keeps its name, but its old members can never
// follow it.
func TestAMemberOfAnotherFederationIsTold(t *testing.T) {
	check.E2E(t)

	dir, fed := newHome(t)
	voter := startNode(t, dir)
	defer closeNode(t, voter)

	awaitReady(t, voter)
	old := fsmtest.New(1, 3).Document
	for d, refused := range map[*federation.Document]bool{fed.Document: false, old: true} {
		h, _, err := datadir.LockNew(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}

		who := datadir.Identity{Version: 1, Name: "member", Region: "a", Role: datadir.RoleReadReplica, Enrolled: true}
		if err := errors.Join(h.SaveReadReplica(who, d), h.Unlock()); err != nil {
			t.Fatal(err)
		}
		check.Eventually(t, check.Patience, fmt.Sprint("the home is refused: ", refused), func() bool { // a slow answer lets it start
			err := setup.Join(t.Context(), h.Dir, setup.JoinConfig{
				Addresses: voter.Addresses(),
				NewHost:   p2p.NewHost,
				Log:       voter.log,
			})
			return (err != nil) == refused && (err == nil || strings.Contains(err.Error(), "another federation"))
		})
	}
}
