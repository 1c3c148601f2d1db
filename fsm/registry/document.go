package registry

import (
	"errors"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// This file applies a new federation document to the grants. The work depends only on the size of the document.

// Adopt updates the grants for the federation document that has just become active: it activates those of new operators
// and regions, and handles those of removed ones. before is the previous document. chosen says for each removed
// operator whether the grants that it issued pass to a successor or are revoked.
func (r *Registry) Adopt(ex *module.Exec, before *federation.Document, chosen []entry.Removal) error {
	// New operators come first, so that the login of one is not revoked if the same document removes the operator who
	// invited it.
	if err := errors.Join(r.acceptOperators(ex, before), r.acceptRegions(ex), r.removeRegions(ex, before)); err != nil {
		return err
	}

	for _, operator := range before.RemovedOperators(ex.Doc, ex.Region.Name) {
		// The default is to revoke. The choice is missing if a quorum of regions adopted the document without an
		// approval in this ledger, for example after a recovery. Nobody has reviewed the grants then.
		removal := entry.Removal{Operator: operator}
		if i := slices.IndexFunc(chosen, func(c entry.Removal) bool { return c.Operator == operator }); i >= 0 {
			removal = chosen[i]
		}

		if err := r.removeOperator(ex, removal); err != nil {
			return err
		}
	}
	return nil
}

// indexPendingGrant indexes the pending grant of an invited operator or region by its operator key, or by the log key
// that signs its checkpoints. A federation document that lists this key can then find and activate it. It ignores other
// grants.
func indexPendingGrant(ex *module.Exec, g *grant.Grant) error {
	key, waits := g.Keys[grant.LogKey]
	if !waits {
		key, waits = g.Keys[grant.OperatorKey]
	}
	if !waits {
		return nil
	}
	return kv.Save(ex.Tx, statePendingGrant.Key(string(key[:])), g.Key)
}

// findPendingGrant returns the grant of the invited operator or region that is waiting for a federation document to
// list a key; see [indexPendingGrant]. found is false unless it is still pending.
func findPendingGrant(ex *module.Exec, listed federation.Key) (_ *grant.Grant, found bool, err error) {
	var grantedKey federation.Key
	found, err = kv.Load(ex.Tx, statePendingGrant.Key(string(listed[:])), &grantedKey)
	if err != nil || !found {
		return nil, false, err
	}

	g, _, err := loadGrant(ex.Tx, grantedKey)
	return g, g.State == grant.Pending, err
}

// acceptOperators activates the pending logins of the operators that the active federation document has added since
// before. A login is the key with which an operator connects, and is separate from the operator key that the document
// lists.
func (r *Registry) acceptOperators(ex *module.Exec, before *federation.Document) error {
	previous, _ := before.Region(ex.Region.Name)
	for _, operator := range ex.Region.Operators {
		login, found, err := findPendingGrant(ex, operator)
		if err != nil {
			return err
		}

		// The operator must be new. Otherwise any document would activate a login that someone requested with a stolen
		// operator key.
		if !found || login.Role != grant.Operator || previous.IsOperator(operator) {
			continue
		}

		if err := r.finalizeGrant(ex, login); err != nil {
			return err
		}
	}
	return nil
}

// acceptRegions activates the pending grant of each region that the active federation document lists with the requested
// name (Label) and log key.
func (r *Registry) acceptRegions(ex *module.Exec) error {
	for i := range ex.Doc.Regions {
		region := &ex.Doc.Regions[i]
		request, found, err := findPendingGrant(ex, region.LogKey)
		if err != nil {
			return err
		}
		if !found || request.Role != grant.Region || request.Label != region.Name {
			continue
		}

		// The newcomer may replace a region with the same name.
		if err := r.revokeRegion(ex, region.Name); err != nil {
			return err
		}
		if err := kv.Save(ex.Tx, stateRegionGrant.Key(region.Name), request.Key); err != nil {
			return err
		}
		if err := r.finalizeGrant(ex, request); err != nil {
			return err
		}
	}
	return nil
}

// removeRegions revokes the grants of the regions that are in the federation document before, but not in the active
// one.
func (r *Registry) removeRegions(ex *module.Exec, before *federation.Document) error {
	for _, name := range before.RegionNames() {
		if _, stays := ex.Doc.Region(name); stays {
			continue
		}
		if err := r.revokeRegion(ex, name); err != nil {
			return err
		}
	}
	return nil
}

// revokeRegion revokes the grant of a region, if it has one. Only a region that joined by invitation does.
func (r *Registry) revokeRegion(ex *module.Exec, name string) error {
	var key federation.Key
	found, err := kv.Load(ex.Tx, stateRegionGrant.Key(name), &key)
	if err != nil || !found {
		return err
	}

	ex.Tx.Delete(stateRegionGrant.Key(name))
	return r.revokeGrantOf(ex, key)
}

// addInitialLogins creates a grant for each login, a key with which an operator connects, in the ledger's first
// federation document.
func (r *Registry) addInitialLogins(ex *module.Exec) error {
	for _, login := range ex.Region.Logins {
		if !ex.Region.IsOperator(login.Operator) {
			continue
		}

		err := r.addGrant(ex, &grant.Grant{
			Name:     outcome.OperatorID(login.Operator),
			Kind:     grant.KindKey,
			Role:     grant.Operator,
			State:    grant.Active,
			Key:      login.Key,
			IssuedBy: grant.Issuer{Operator: login.Operator, Personal: true},
		})

		// The name is a prefix of the operator's key, so two keys can be made to collide. That must not stop the nodes
		// that replay this ledger.
		if _, nameTaken := errors.AsType[*pci.Reject](err); err != nil && !nameTaken {
			return err
		}
	}
	return nil
}
