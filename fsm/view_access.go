package fsm

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
)

// Grant returns the newest grant with a name, in any state, or [ErrNotFound].
func (v *View) Grant(name string) (*grant.Grant, error) {
	key, err := kv.Get[[32]byte](v.snap, stateGrantName.Key(name), fmt.Sprintf("access %q", name))
	if err != nil {
		return nil, err
	}
	return kv.Get[grant.Grant](v.snap, grantKey(*key), "grant")
}

// GrantByKey returns the grant that a public key holds, in any state, or [ErrNotFound]. It never returns an invitation.
func (v *View) GrantByKey(key [32]byte) (*grant.Grant, error) {
	return v.grantOfKind(grant.KindKey, key)
}

// GrantByToken returns the grant of a bearer token, in any state, or [ErrNotFound].
func (v *View) GrantByToken(token string) (*grant.Grant, error) {
	return v.grantOfKind(grant.KindToken, grant.HashToken(token))
}

// Invitation returns the invitation with a public key, in any state, or [ErrNotFound].
func (v *View) Invitation(key [32]byte) (*grant.Grant, error) {
	return v.grantOfKind(grant.KindInvitation, key)
}

func (v *View) grantOfKind(kind grant.Kind, key [32]byte) (*grant.Grant, error) {
	g, err := kv.Get[grant.Grant](v.snap, grantKey(key), string(kind))
	if err != nil {
		return nil, err
	}
	if g.Kind != kind {
		return nil, fmt.Errorf("%s: %w", kind, ErrNotFound)
	}
	return g, nil
}

// Grants lists grants whose names come after the given one, sorted by name. It returns at most countMax and [PageMax].
func (v *View) Grants(after string, countMax int) ([]grant.Grant, error) {
	keys, err := kv.List[[32]byte](v.snap, stateGrantName, stateGrantName.After(after), countMax)
	if err != nil {
		return nil, err
	}

	grants := make([]grant.Grant, len(keys))
	for i, key := range keys {
		if _, err := kv.Load(v.snap, grantKey(key), &grants[i]); err != nil {
			return nil, err
		}
	}
	return grants, nil
}

// AccessVersion returns a number that grows with each change of a grant. It reads nothing from the store.
func (v *View) AccessVersion() int64 { return v.head.Access.Version }

// PlacesTaken returns how many keys hold a place of an invitation at a time, in Unix milliseconds.
func (v *View) PlacesTaken(invitation [32]byte, nowMillis int64) (int64, error) {
	live, _, err := v.grants().open(openUnder(invitation), nowMillis)
	return int64(len(live)), err
}

// CheckJoin tries a proof of access.join at a time, in Unix milliseconds, so that a node can keep a hopeless one out of
// Raft's log. It returns the newcomer's key, and whether it has joined already. A denial is a [*pci.Reject] whose
// Detail is a sentence. The caller verifies the proof's signature.
func (v *View) CheckJoin(env *pci.Envelope, nowMillis int64) (newcomer [32]byte, joined bool, err error) {
	if env.Payload.Action != action.AccessJoin {
		return newcomer, false, pci.Rejectf(pci.RejectSchema, "payload.action must be %s", action.AccessJoin)
	}

	doc, err := v.Document()
	if err != nil {
		return newcomer, false, err
	}

	var act parsedAction
	if err := act.read(env, v.region, false); err != nil {
		return newcomer, false, err
	}

	join := &act.access.Join
	invitation, err := v.grants().signer(env, action.Invitations)
	if err = cmp.Or(err, act.checkLedger(doc, v.region)); err == nil {
		_, err = v.grants().checkJoin(invitation, join, v.head.at(nowMillis))
	}

	denial, denied := errors.AsType[*pci.Reject](err)
	switch {
	case !denied:
		return join.Key, false, err
	case denial.Detail == grant.ReasonUnchanged:
		return join.Key, true, nil
	default:
		return join.Key, false, module.Deny(denial.Code, cmp.Or(sentence(denial.Detail), denial.Detail))
	}
}
