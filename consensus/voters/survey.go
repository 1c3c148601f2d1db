package voters

import (
	"context"

	"github.com/libp2p/go-libp2p/core/peer"
)

// SurveyScope selects the contents of a [Survey].
type SurveyScope uint8

// The scopes of a survey.
const (
	SurveyNone    SurveyScope = iota
	SurveySigners             // for another voter; the responder asks nobody
	SurveyAll                 // for a read replica; the responder may first ask the other voters
)

// Survey is what a voter currently knows about other nodes. A read replica is connected to only one voter, and only the
// leader receives cosignatures, so the other nodes ask for it when they report their status.
type Survey struct {
	Voters  map[string]SurveyedVoter `cbor:"1,keyasint,omitempty"` // by peer ID, including the responder
	Signers *Signers                 `cbor:"2,keyasint,omitempty"` // nil without a report from the leader
}

// SurveyedVoter is a present or future voter.
type SurveyedVoter struct {
	Suffrage string `cbor:"1,keyasint"` // as in the HTTP API
	// Status is the result of [NodeStatus.ForSurvey]. It is nil for the responder, and for a voter that is silent.
	Status *NodeStatus `cbor:"2,keyasint,omitempty"`
}

// Signers is the leader's report on the other regions.
type Signers struct {
	NotSigning []string `cbor:"1,keyasint,omitempty"` // regions that cannot sign for this one
}

// ForSurvey returns a copy of a status without the clock, which means nothing after a delay, and without the long
// fields. It returns nil for a nil status.
func (s *NodeStatus) ForSurvey() *NodeStatus {
	if s == nil {
		return nil
	}

	relayed := *s
	relayed.ClockMillis = 0
	relayed.Checkpoints = nil
	relayed.Withheld = nil
	relayed.CommitLatencyBuckets = nil
	relayed.Survey = nil
	return &relayed
}

// StatusWithSurvey requests a voter's status and its survey. The status has no survey if the voter cannot provide one.
func (c *StatusClient) StatusWithSurvey(ctx context.Context, p peer.ID, scope SurveyScope) (*NodeStatus, error) {
	s, err := c.sendRequest(ctx, p, &statusRequest{Survey: scope})

	// Release 0.1.0 rejects a request with a field that it does not know.
	if err != nil && scope != SurveyNone && ctx.Err() == nil {
		return c.Status(ctx, p)
	}
	return s, err
}

// validateSurvey applies [StatusClient.validateStatus] to the statuses in a survey, which may be nil.
func (c *StatusClient) validateSurvey(p peer.ID, survey *Survey) error {
	if survey == nil {
		return nil
	}

	for _, voter := range survey.Voters {
		if voter.Status == nil {
			continue
		}
		if err := c.validateStatus(p, voter.Status); err != nil {
			return err
		}
	}
	return nil
}
