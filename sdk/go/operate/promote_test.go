package operate

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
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

func TestPromote_RejectsInvalidReplacement(t *testing.T) {
	operator := Operator{Client: dialScriptedNode(map[string]any{"/v1/status": wire.Status{Region: "a"}})}
	newcomer := wire.Grant{Name: "new", Key: federation.Key(fsmtest.Key("new").Public()).String()}

	_, err := operator.Promote(t.Context(), []wire.Grant{newcomer, newcomer}, "old")
	wantError(t, err, "exactly one node, got 2")
	_, err = operator.Promote(t.Context(), []wire.Grant{newcomer}, federation.Key(fsmtest.Key("old").Public()).String())
	wantError(t, err, "region a has no voter with key")
}
