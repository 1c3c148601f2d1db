package operate

import (
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/wire"
)

// RemovalEffect describes how removing operators affects a grant.
type RemovalEffect int

// RemovalEffect values, in increasing order of severity.
const (
	Unaffected RemovalEffect = iota // the grant is already inactive or does not involve the removed operators
	Kept                            // the grant is transferred to the successor
	Outlives                        // the grant would be revoked, but belongs to a voter or region, which remains
	Revoked
)

// RemovalEffectOf predicts how the removals will affect a grant.
func RemovalEffectOf(g *wire.Grant, removals []entry.Removal) RemovalEffect {
	state := grant.State(g.State)
	if state != grant.Active && state != grant.Pending {
		return Unaffected
	}

	isActiveCredential := state == grant.Active && g.Kind != string(grant.KindInvitation)
	isOperatorLogin := isActiveCredential && g.Role == string(grant.Operator)

	// The operators who issued the grant, accepted it, and set its teams all count. The most severe effect wins.
	result := Unaffected
	for _, issuer := range []*wire.Issuer{{Operator: g.Operator, Entry: g.Issued}, g.AcceptedBy, g.TeamsBy} {
		for _, removal := range removals {
			switch {
			case issuer == nil || issuer.Operator != removal.Operator.String():
			case removal.KeepsEntry(issuer.Entry) && !isOperatorLogin:
				result = max(result, Kept)
			default:
				result = Revoked
			}
		}
	}

	isVoterOrRegion := isActiveCredential && (g.Role == string(grant.Voter) || g.Role == string(grant.Region))
	if result == Revoked && isVoterOrRegion {
		return Outlives
	}
	return result
}
