package operate

import (
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/wire"
)

// Fate says what the removal of operators does to a grant.
type Fate int

// The fates, from the mildest to the gravest.
const (
	Unaffected Fate = iota // the grant has ended already, or the removed operators have no part in it
	Kept                   // it passes to the successor
	Outlives               // it would be revoked, but is that of a voter or a region, which stays
	Revoked
)

// FateOf predicts what removals do to a grant.
func FateOf(g *wire.Grant, removals []entry.Removal) Fate {
	state := grant.State(g.State)
	if state != grant.Active && state != grant.Pending {
		return Unaffected
	}

	isSettled := state == grant.Active && g.Kind != string(grant.KindInvitation)
	isPersonal := isSettled && g.Role == string(grant.Operator)

	fate := Unaffected
	for _, issuer := range []*wire.Issuer{{Operator: g.Operator, Entry: g.Issued}, g.AcceptedBy, g.TeamsBy} {
		for _, removal := range removals {
			switch {
			case issuer == nil || issuer.Operator != removal.Operator.String():
			case removal.KeepsEntry(issuer.Entry) && !isPersonal:
				fate = max(fate, Kept)
			default:
				fate = Revoked
			}
		}
	}

	votes := isSettled && (g.Role == string(grant.Voter) || g.Role == string(grant.Region))
	if fate == Revoked && votes {
		return Outlives
	}
	return fate
}
