package status

import (
	"context"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/sdk/wire"
)

// Survey implements [voters.StatusConfig.Survey]. It asks the other voters at most once in [probeTTL], however many
// read replicas ask this one.
func (rp *Reporter) Survey(ctx context.Context, scope voters.SurveyScope) *voters.Survey {
	r := rp.Roster.Raft()
	if r == nil {
		return nil
	}
	if scope != voters.SurveyAll {
		return &voters.Survey{Signers: rp.findSigners(nil)}
	}

	vitals := rp.fetchSurveys(ctx)
	statuses := map[string]*voters.NodeStatus{}
	for _, v := range vitals {
		statuses[v.peer.String()] = v.ForSurvey()
	}

	survey := &voters.Survey{Voters: map[string]voters.SurveyedVoter{}, Signers: rp.findSigners(vitals)}
	for _, v := range rp.voterStatus(nil, r.Status(), false) {
		survey.Voters[v.PeerID] = voters.SurveyedVoter{Suffrage: v.Suffrage, Status: statuses[v.PeerID]}
	}
	return survey
}

// fetchSurveys is [Reporter.fetchPeerStatuses] with each voter's survey.
func (rp *Reporter) fetchSurveys(ctx context.Context) []peerStatus {
	scope := voters.SurveySigners
	if rp.Roster.Raft() == nil {
		scope = voters.SurveyAll
	}

	ask := func(p peer.ID) peerStatus { return rp.fetchPeerStatus(ctx, p, scope) }
	return rp.surveys.run(ctx, rp.raftEpoch(), rp.Roster.OtherListed(), ask)
}

// findSigners returns the leader's report on the other regions: this node's own, one in the surveys, or nil.
func (rp *Reporter) findSigners(vitals []peerStatus) *voters.Signers {
	if r := rp.Roster.Raft(); r != nil && r.IsLeader() {
		return &voters.Signers{NotSigning: rp.signers.listNotSigning()}
	}

	for _, v := range vitals {
		if v.hasSurvey() && v.Survey.Signers != nil {
			return v.Survey.Signers
		}
	}
	return nil
}

// addSigners marks the regions that are not signing. signers is nil if they are unknown.
func addSigners(s *wire.Status, signers *voters.Signers) {
	if signers == nil {
		s.Attestation.SignersUnknown = len(s.Regions) > 0
		return
	}

	for i := range s.Regions {
		s.Regions[i].NotSigning = slices.Contains(signers.NotSigning, s.Regions[i].Region)
	}
}

// addSurveyedVoters sets the suffrage of the voters in a read replica's status. It returns a copy of fetched in which a
// voter's survey stands in for the voters that the read replica has not reached.
func addSurveyedVoters(s *wire.Status, fetched []peerStatus) []peerStatus {
	at := slices.IndexFunc(fetched, peerStatus.hasSurvey)
	if at < 0 {
		return fetched
	}
	surveyed := fetched[at].Survey.Voters

	for i := range s.Voters {
		if voter, ok := surveyed[s.Voters[i].PeerID]; ok {
			s.Voters[i].Suffrage = voter.Suffrage
		}
	}

	vitals := slices.Clone(fetched)
	for i := range vitals {
		if voter, ok := surveyed[vitals[i].peer.String()]; ok && vitals[i].NodeStatus == nil {
			vitals[i].NodeStatus = voter.Status
			vitals[i].isSurveyed = true
		}
	}
	return vitals
}
