package describe_test

import (
	"testing"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

func TestJoinAddress_PrefersRunningVoter(t *testing.T) {
	for name, c := range map[string]struct {
		first, second string // states
		secondTerm    uint64
		want          string
	}{
		"both are up":               {wire.NodeUp, wire.NodeUp, 0, "/dns4/first/p2p/1"},
		"only the second responded": {wire.NodeUp, wire.NodeUp, 3, "/dns4/second/p2p/2"},
		"the first is unknown":      {wire.NodeUnknown, wire.NodeUp, 0, "/dns4/second/p2p/2"},
		"none is known to run":      {wire.NodeUnknown, wire.NodeUnknown, 0, ""},
	} {
		s := &wire.Status{
			Role: wire.RoleReadReplica,
			Voters: []wire.VoterStatus{
				{NodeKey: "k1", PeerID: "1", Suffrage: "voter", Addresses: []string{"/dns4/first"}},
				{NodeKey: "k2", PeerID: "2", Suffrage: "voter", Addresses: []string{"/dns4/second"}, Term: c.secondTerm},
			},
			Nodes: []wire.NodeStatus{{NodeKey: "k1", State: c.first}, {NodeKey: "k2", State: c.second}},
		}
		if got := describe.JoinAddress(s); got != c.want {
			t.Errorf("%s: the address is %q, want %q", name, got, c.want)
		}
	}
}
