package fsm

import (
	"cmp"
	"errors"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

// Registry returns the agents, grants and voters for reading.
func (v *View) Registry() registry.View { return v.agents.View(v.snap) }

// Voters returns the nodes that should vote in the region's Raft. Unlike the other queries of the registry, it is
// part of the interface through which consensus reads a state.
func (v *View) Voters() ([]registry.Voter, error) { return v.Registry().Voters() }

// AccessVersion returns a number that grows with each change of a grant. It reads nothing from the store.
func (v *View) AccessVersion() int64 { return v.head.Access.Version }

// Revocations returns a number that grows whenever an agent may have been revoked. It reads nothing from the store.
func (v *View) Revocations() int64 { return v.head.Access.Revocations }

// ErrInvitationBusy means that an invitation has reached [grant.JoinsPerHour]. The join can succeed a second later.
var ErrInvitationBusy = errors.New("the invitation is rate limited")

// CheckJoin does a dry run of an access.join proof, which redeems an invitation, at nowMillis, so that a node can keep
// a join that would fail out of Raft's log. It returns the invitee's key, and whether it has already joined. A denial
// is [ErrInvitationBusy], or a [*pci.Reject] whose Detail is a message for the user. The caller must verify the proof's
// signature.
func (v *View) CheckJoin(env *pci.Envelope, nowMillis int64) (invitee [32]byte, joined bool, err error) {
	if env.Payload.Action != action.AccessJoin {
		return invitee, false, pci.Rejectf(pci.RejectSchema, "payload.action must be %s", action.AccessJoin)
	}

	doc, err := v.Document()
	if err != nil {
		return invitee, false, err
	}

	var act parsedAction
	const hasMarket = false // it makes no difference to a join
	if err := act.read(env, v.region, hasMarket); err != nil {
		return invitee, false, err
	}

	invitee, err = v.Registry().TryJoin(env, &act.registry, doc, v.region, v.head.nextTime(nowMillis))
	denial, denied := errors.AsType[*pci.Reject](err)
	switch {
	case !denied:
		return invitee, false, err
	case denial.Detail == grant.ReasonUnchanged:
		return invitee, true, nil
	case denial.Detail == grant.ReasonInvitationBusy:
		return invitee, false, ErrInvitationBusy
	default:
		return invitee, false, module.Deny(denial.Code, cmp.Or(explainReason(denial.Detail), denial.Detail))
	}
}
