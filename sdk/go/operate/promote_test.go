package operate

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/wire"
)

func TestContactAddresses(t *testing.T) {
	status := &wire.Status{
		PeerID:    "OWN",
		Addresses: []string{"/ip4/127.0.0.1/tcp/1/p2p/OWN", "/ip4/10.0.0.1/tcp/1/p2p/OWN"},
		Voters: []wire.VoterStatus{
			{PeerID: "SILENT", Suffrage: "voter", Silent: true, Addresses: []string{"/dns4/silent/tcp/1"}},
			{PeerID: "LATE", Suffrage: "nonvoter", Addresses: []string{"/dns4/late/tcp/1"}},
			{PeerID: "OWN", Suffrage: "voter"},
			{PeerID: "NAMED", Suffrage: "voter", Addresses: []string{"/ip6/fd00::2/tcp/1", "/dns6/named/tcp/1"}},
			{PeerID: "SEEN", Suffrage: "voter"},
		},
	}
	peers := []wire.Peer{
		{PeerID: "NAMED", Addresses: []string{"/ip4/10.0.0.2/tcp/1/p2p/NAMED"}},
		{PeerID: "SEEN", Addresses: []string{"/ip4/10.0.0.3/tcp/1/p2p/SEEN"}},
	}

	want := []string{"/ip4/10.0.0.1/tcp/1/p2p/OWN", "/dns6/named/tcp/1/p2p/NAMED", "/ip4/10.0.0.3/tcp/1/p2p/SEEN"}
	if got := ContactAddresses(status, peers); !slices.Equal(got, want) {
		t.Errorf("an invitation names %q, want %q", got, want)
	}
}

// TestVotersKeepTheirPlannedNames: the next operator signs one promotion after the other, and must get the names that
// the first one signed all at once.
func TestVotersKeepTheirPlannedNames(t *testing.T) {
	via := federation.Key(fsmtest.Key("invitation").Public())
	var newcomers []wire.Grant
	for _, name := range []string{grant.NameFor("voter", via), "rack", "eu-7"} {
		key := federation.Key(fsmtest.Key(name).Public()).String()
		newcomers = append(newcomers, wire.Grant{Name: name, Invitation: name, Role: "voter", Key: key, Via: via.String()})
	}

	status := &wire.Status{Region: "eu", Voters: []wire.VoterStatus{{Name: "eu-7", NodeKey: "first"}}}
	want := []string{"eu-8", "rack", "eu-9"}
	for done, next := range newcomers {
		changes, err := new(Operator).planPromotions(status, newcomers, "")
		var got []string
		for _, change := range changes {
			got = append(got, change.Joins.Name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("after %d promotions, the names are %q (%v), want %q", done, got, err, want)
		}

		status.Voters = append(status.Voters, wire.VoterStatus{Name: want[done], NodeKey: next.Key})
	}
}
