package registry

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// A grant is stored under its public key, so a server identifies a caller with one read. A revoked grant stays there,
// so its key can never be reused. One index maps names to keys. Another lists the open grants under their parents: an
// invitation is the parent of its holders, and a workstation is the parent of its approver and its additional agents.
// No action visits all grants.

// EndedMillis is [Admitted.ExpiresMillis] of an agent whose grant has ended, regardless of the clock.
const EndedMillis = 1

func grantKey(key [32]byte) []byte { return stateGrant.Key(string(key[:])) }

// openGrantsPrefix returns the key prefix of the index of a parent's open grants.
func openGrantsPrefix(parent federation.Key) kv.Prefix {
	return stateGrantOpen.Sub(string(parent[:]) + "/")
}

func openGrantKey(g *grant.Grant) []byte { return openGrantsPrefix(g.Parent).Key(string(g.Key[:])) }

// isOpen reports whether a grant belongs in the index of open grants: it is not revoked, and is not a single-use
// invitation that has been used, and so replaced by the key that joined with it.
func isOpen(g *grant.Grant) bool {
	usedUp := g.IsSingleUse() && g.Uses > 0
	return g.State != grant.Revoked && !usedUp
}

// loadGrant reads the grant of an invitation, key or token. It returns the zero grant if there is none. Removing an
// operator or recovering the region does not rewrite grants, so it applies those events here, which may revoke or close
// the grant (docs/design/reasons.md#a-removal-visits-no-grant).
func loadGrant(state store.Getter, key federation.Key) (g *grant.Grant, found bool, err error) {
	g = new(grant.Grant)
	found, err = kv.Load(state, grantKey(key), g)
	if err != nil || !found || g.State == grant.Revoked {
		return g, found, err
	}

	// former is set if an operator who issued or changed the grant was removed without passing it on.
	former, err := resolveIssuers(state, &g.IssuedBy, g.AcceptedBy, g.TeamsBy)
	switch {
	case err != nil:
		return g, true, err
	// Active voters and regions survive the removal of their issuer, because losing a vote could break the quorum.
	case former != nil && !g.OutlivesIssuers():
		g.State = grant.Revoked
		g.RevokedMillis = former.ClockMillis
	case g.Kind == grant.KindInvitation && !g.Reusable && isOpen(g):
		err = closeIfRecovered(state, g)
	}
	return g, true, err
}

// closeIfRecovered marks an invitation as closed, in memory, if it was issued before the region's latest recovery,
// because an entry that was lost may have used it. See [Registry.closeInvitations].
func closeIfRecovered(state store.Getter, invitation *grant.Grant) error {
	var closedBefore int64
	_, err := kv.Load(state, stateInvitationsClosed.Key(""), &closedBefore)
	if invitation.IssuedBy.Entry < closedBefore {
		invitation.State = grant.Closed
	}
	return err
}

// loadIndexedGrant reads the grant of a key that came from an index. Unlike [loadGrant], it treats a missing one as
// corruption.
func loadIndexedGrant(state store.Getter, key federation.Key) (*grant.Grant, error) {
	g, found, err := loadGrant(state, key)
	if err == nil && !found {
		err = fmt.Errorf("%w: an index references missing grant %v", kv.ErrDiverged, key)
	}
	return g, err
}

// loadGrantByName reads the latest grant with a name. It returns nil if the name is unknown.
func loadGrantByName(state store.Reader, name string) (g *grant.Grant, found bool, err error) {
	var key federation.Key
	found, err = kv.Load(state, stateGrantName.Key(name), &key)
	if err != nil || !found {
		return nil, false, err
	}
	return loadGrant(state, key)
}

// listOpenGrants returns the keys of the unrevoked grants under a parent, which is the invitation or workstation that
// admitted them. They are split by whether they have expired at nowMillis, and each list is sorted by expiry.
func listOpenGrants(
	state store.Reader, parent federation.Key, nowMillis int64,
) (live, ended []federation.Key, err error) {
	type record struct {
		key     federation.Key
		expires int64
	}

	var records []record
	lower, upper := openGrantsPrefix(parent).Range()
	err = state.Scan(lower, upper, func(key, value []byte) error {
		var open record
		if kv.Unmarshal(value, &open.expires) != nil || len(key) < len(open.key) {
			return fmt.Errorf("%w: malformed open grant record %q", kv.ErrDiverged, key)
		}

		// An index key ends with the grant's key, and its value is the expiry, or 0 for never.
		copy(open.key[:], key[len(key)-len(open.key):])
		records = append(records, open)
		return nil
	})

	slices.SortStableFunc(records, func(a, b record) int { return cmp.Compare(a.expires, b.expires) })
	for _, open := range records {
		if open.expires != 0 && nowMillis >= open.expires {
			ended = append(ended, open.key)
		} else {
			live = append(live, open.key)
		}
	}
	return live, ended, err
}

// forEachGrant calls visit for the grant of each key. It reads each grant just before the call, so visit may change the
// others.
func forEachGrant(state store.Reader, keys []federation.Key, visit func(*grant.Grant) error) error {
	for _, key := range keys {
		g, err := loadIndexedGrant(state, key)
		if err != nil {
			return err
		}
		if err := visit(g); err != nil {
			return err
		}
	}
	return nil
}

// forEachChildGrant calls visit for each unrevoked grant that parent has admitted, even if it has expired. If parent is
// an invitation that took over the name of an older one, it visits that one too.
func forEachChildGrant(ex *module.Exec, parent *grant.Grant, visit func(*grant.Grant) error) error {
	// Only invitations and workstations have children. Skip the scan for others, because its cost grows with the
	// transaction's writes even if it finds nothing.
	if parent.Kind != grant.KindInvitation && parent.Role != grant.Workstation {
		return nil
	}

	live, ended, err := listOpenGrants(ex.Tx, parent.Key, ex.Now.ClockMillis)
	if err != nil {
		return err
	}
	children := slices.Concat(live, ended)

	previous, err := findPreviousInvitation(ex.Tx, parent)
	if err != nil {
		return err
	}
	if previous != nil {
		children = append(children, previous.Key)
	}
	return forEachGrant(ex.Tx, children, visit)
}

// addGrant stores a new grant under its name. The caller has checked its key.
func (r *Registry) addGrant(ex *module.Exec, g *grant.Grant) error {
	g.CreatedMillis = ex.Now.ClockMillis
	return r.claimName(ex, g)
}

// claimName stores a grant, and points its name to it. It denies a name that another grant still needs.
func (r *Registry) claimName(ex *module.Exec, g *grant.Grant) error {
	existing, found, err := loadGrantByName(ex.Tx, g.Name)
	if err != nil {
		return err
	}

	// A key that joins with a single-use invitation, g.Via, takes over that invitation's name.
	if found && existing.Key != g.Via {
		if err := r.freeName(ex, existing); err != nil {
			return err
		}
	}

	return errors.Join(kv.Save(ex.Tx, stateGrantName.Key(g.Name), g.Key), r.putGrant(ex, g))
}

// freeName revokes a grant that has ended, so that another can take its name. It denies the proof while the grant, or
// any key that joined with it, still has access, because operators need the name to revoke them.
func (r *Registry) freeName(ex *module.Exec, g *grant.Grant) error {
	// Removing an operator revokes its grants without visiting them, so their agents' approvals may remain. The next
	// grant with this name must not inherit them.
	if g.State == grant.Revoked {
		return r.endAccountOf(ex, g)
	}

	if err := denyIfInUse(ex, g, grant.ReasonNameTaken); err != nil {
		return err
	}
	return r.revokeGrant(ex, g)
}

// isInUse reports whether a grant is active or pending, or one of its holders, the keys that joined with it, still has
// access. That includes an older invitation whose name it took over.
func isInUse(ex *module.Exec, g *grant.Grant) (bool, error) {
	if state := g.StateAt(ex.Now.ClockMillis); state == grant.Active || state == grant.Pending {
		return true, nil
	}

	holders, _, err := listOpenGrants(ex.Tx, g.Key, ex.Now.ClockMillis)
	if err != nil || len(holders) > 0 {
		return true, err
	}

	previous, err := findPreviousInvitation(ex.Tx, g)
	if err != nil || previous == nil {
		return false, err
	}
	return isInUse(ex, previous)
}

// endAccountOf deletes the approval requests and approvals in the account that the agents of a grant (an invitation or
// key) share under its name, so that a later grant with that name does not inherit them.
func (r *Registry) endAccountOf(ex *module.Exec, g *grant.Grant) error {
	if !g.Role.HasAgents() {
		return nil
	}

	// A newer invitation has taken over this one's name, and the account continues under it.
	if g.Reusable && grant.IsPreviousName(g.Name) {
		return nil
	}

	named := Agent{Owner: g.Owner, Name: g.Name} // only to compute the account's key
	return r.onAccountEnd(ex, named.Account())
}

// putGrant stores a grant, and propagates its expiry or revocation to its agents. Unless it is revoked or used up, it
// is also indexed under its parent, the invitation or workstation whose revocation ends it.
func (r *Registry) putGrant(ex *module.Exec, g *grant.Grant) error {
	if err := r.unlistGrant(ex, g); err != nil {
		return err
	}
	if isOpen(g) && g.Parent != (federation.Key{}) {
		if err := kv.Save(ex.Tx, openGrantKey(g), g.ExpiresMillis); err != nil {
			return err
		}
	}
	return errors.Join(kv.Save(ex.Tx, grantKey(g.Key), g), r.updateAgents(ex, g))
}

// unlistGrant removes a grant from the index under its parent, the invitation or workstation that admitted it. Every
// change of a grant begins with it, so it also increments the registry's version.
func (r *Registry) unlistGrant(ex *module.Exec, g *grant.Grant) error {
	r.summary.Version++
	if g.Parent == (federation.Key{}) {
		return nil
	}

	listed, err := kv.Has(ex.Tx, openGrantKey(g))
	if listed {
		ex.Tx.Delete(openGrantKey(g))
	}
	return err
}

// revokeGrant revokes a grant permanently, along with its agents and, recursively, all grants that it admitted.
func (r *Registry) revokeGrant(ex *module.Exec, g *grant.Grant) error {
	// The agents of an invitation share an account with their approvals, which ends now. If the grant is revoked
	// already, its name and that account may belong to another grant.
	if g.State != grant.Revoked {
		g.State = grant.Revoked
		g.RevokedMillis = ex.Now.ClockMillis
		if g.Kind == grant.KindInvitation && g.Role == grant.Agent {
			if err := r.endAccountOf(ex, g); err != nil {
				return err
			}
		}
	}

	if err := r.putGrant(ex, g); err != nil {
		return err
	}
	return forEachChildGrant(ex, g, func(child *grant.Grant) error { return r.revokeGrant(ex, child) })
}

// revokeGrantOf revokes the grant of a key, if it has one.
func (r *Registry) revokeGrantOf(ex *module.Exec, key federation.Key) error {
	g, found, err := loadGrant(ex.Tx, key)
	if err != nil || !found {
		return err
	}
	return r.revokeGrant(ex, g)
}

// deleteGrant deletes the grant of an invitee whose lease has expired, or that makes room for another. Unlike a
// revocation, that lets its key join again. Its agent stays in the registry without permissions, because sessions and
// memories reference it.
func (r *Registry) deleteGrant(ex *module.Exec, g *grant.Grant) error {
	ex.Tx.Delete(grantKey(g.Key))
	ex.Tx.Delete(stateGrantName.Key(g.Name))
	g.ExpiresMillis = EndedMillis // a time long past, which updateAgents copies to the agent
	return errors.Join(r.unlistGrant(ex, g), r.updateAgents(ex, g))
}

// updateAgents copies the revocation or expiry of a grant to the agents that it admitted, so that evaluating a proof
// reads no grant. An agent that an operator registered directly has no expiry (Admitted is nil).
func (r *Registry) updateAgents(ex *module.Exec, g *grant.Grant) error {
	return forEachAgent(ex, g, func(agent *Agent) error {
		if g.State == grant.Revoked {
			return r.RevokeAgent(ex, agent.ID)
		}
		if agent.Admitted == nil || agent.Admitted.ExpiresMillis == g.ExpiresMillis {
			return nil
		}

		agent.Admitted.ExpiresMillis = g.ExpiresMillis
		return r.putAgent(ex, agent)
	})
}

// forEachAgent calls visit for each unrevoked agent that gets its access from the grant g.
func forEachAgent(ex *module.Exec, g *grant.Grant, visit func(*Agent) error) error {
	for _, id := range g.Agents {
		agent, _, err := LoadAgent(ex.Tx, id)
		if err != nil {
			return err
		}

		// g.Agents also lists the agents that a workstation has added, which have their own grants, and revoked IDs
		// that may now belong to another key.
		if agent.RevokedMillis != 0 || agent.Grant != g.Key {
			continue
		}
		if err := visit(&agent); err != nil {
			return err
		}
	}
	return nil
}
