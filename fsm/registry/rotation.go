package registry

import (
	"errors"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
)

// A rollout runs old and new containers side by side, so a name can have two reusable invitations. The new one takes
// the name, and the old one continues as NAME.previous. The agents of both have one name and one account, so the same
// rules, limits and approvals apply to them. Revoking NAME.previous ends the old one. Revoking NAME ends both.

// rotateInvitation frees the name for next, a new reusable invitation, by renaming the current reusable invitation of
// that name to NAME.previous. Both stay valid, because a rollout runs old and new containers side by side. It does
// nothing if there is none with the same role. It denies the rotation while the one before that is still in use.
func (r *Registry) rotateInvitation(ex *module.Exec, next *grant.Grant) error {
	current, found, err := loadGrantByName(ex.Tx, next.Name)
	if err != nil || !found {
		return err
	}
	if !current.Reusable || current.Role != next.Role || current.State == grant.Revoked {
		return nil
	}

	// Rules select agents by owner and team, so a rotation that changed those could switch a rule off.
	if current.Owner != next.Owner || !slices.Equal(current.Teams, next.Teams) {
		return denyIfInUse(ex, current, grant.ReasonDiffers)
	}

	previous, err := findPreviousInvitation(ex.Tx, current)
	if err != nil {
		return err
	}
	if previous != nil {
		if err := denyIfInUse(ex, previous, grant.ReasonRotating); err != nil {
			return err
		}
	}

	ex.Tx.Delete(stateGrantName.Key(current.Name))
	current.Name = grant.PreviousName(current.Name)
	return r.claimName(ex, current)
}

// findPreviousInvitation returns the invitation whose name the reusable invitation g took over in a rotation, now
// called NAME.previous. It returns nil if there is none, or if it is revoked.
func findPreviousInvitation(state store.Reader, g *grant.Grant) (previous *grant.Grant, err error) {
	if !g.Reusable {
		return nil, nil //nolint:nilnil // having none is not an error
	}

	// The name may have passed to another invitation after g was revoked.
	var holder [32]byte
	if _, err := kv.Load(state, stateGrantName.Key(g.Name), &holder); err != nil || holder != g.Key {
		return nil, err
	}
	return findReusableInvitation(state, grant.PreviousName(g.Name))
}

// findReusableInvitation returns the reusable invitation with a name. It returns nil if there is none, or if that is
// revoked.
func findReusableInvitation(state store.Reader, name string) (*grant.Grant, error) {
	g, found, err := loadGrantByName(state, name)
	if err != nil || !found || !g.Reusable || g.State == grant.Revoked {
		return nil, err
	}
	return g, nil
}

// hasInvitation reports whether an agent's instances, the running copies that share its name, still have a reusable
// invitation that is not revoked: the current one, or the previous one during a rotation.
func hasInvitation(state store.Reader, agent *Agent) (bool, error) {
	current, currentErr := findReusableInvitation(state, agent.Name)
	previous, previousErr := findReusableInvitation(state, grant.PreviousName(agent.Name))
	return current != nil || previous != nil, errors.Join(currentErr, previousErr)
}

// denyIfInUse denies the proof with reason if a grant, or any key that joined with it, still has access; see [isInUse].
func denyIfInUse(ex *module.Exec, g *grant.Grant, reason string) error {
	inUse, err := isInUse(ex, g)
	if err == nil && inUse {
		err = module.Deny(pci.RejectInvariantFailed, reason)
	}
	return err
}
