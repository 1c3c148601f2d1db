package status

import (
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAddSurveyedVoters_StandsInForUnreachedVoters(t *testing.T) {
	const connected, up, down, unlisted = peer.ID("1"), peer.ID("2"), peer.ID("3"), peer.ID("4")
	survey := &voters.Survey{Voters: map[string]voters.SurveyedVoter{
		connected.String(): {Suffrage: wire.RoleVoter},
		up.String():        {Suffrage: wire.RoleVoter, Status: &voters.NodeStatus{Entries: 7}},
		down.String():      {Suffrage: wire.SuffrageAwaited},
	}}
	fetched := []peerStatus{
		{peer: connected, NodeStatus: &voters.NodeStatus{Survey: survey}}, {peer: up}, {peer: down}, {peer: unlisted},
	}
	status := &wire.Status{Voters: []wire.VoterStatus{{PeerID: down.String(), Suffrage: wire.RoleVoter}}}

	var responded, surveyed []bool
	for _, v := range addSurveyedVoters(status, fetched) {
		responded = append(responded, v.NodeStatus != nil)
		surveyed = append(surveyed, v.isSurveyed)
	}
	check.Equal(t, responded, []bool{true, true, false, false})
	check.Equal(t, surveyed, []bool{false, true, true, false})
	check.Equal(t, status.Voters[0].Suffrage, wire.SuffrageAwaited)
}

func TestAddSigners_CountsOnlyWithLeadersReport(t *testing.T) {
	for _, c := range []struct {
		signers *voters.Signers
		count   int
		exact   bool
	}{{nil, 4, false}, {&voters.Signers{}, 4, true}, {&voters.Signers{NotSigning: []string{"d"}}, 3, true}} {
		status := &wire.Status{Ready: true, Regions: []wire.RegionStatus{{Region: "b"}, {Region: "c"}, {Region: "d"}}}
		addSigners(status, c.signers)

		count, exact := status.Signing()
		check.Equal(t, count, c.count)
		check.Equal(t, exact, c.exact)
	}
}

func TestPollCache_AsksAgainInNewEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cache pollCache[int]
		requests := 0
		poll := func(epoch string) int {
			return cache.run(t.Context(), epoch, []peer.ID{"1"}, func(peer.ID) int { requests++; return requests })[0]
		}
		check.Equal(t, []int{poll("nonvoter"), poll("nonvoter"), poll("voter")}, []int{1, 1, 2})
	})
}
