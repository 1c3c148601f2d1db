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

// This file has what a federation document does to grants. The work depends only on the size of the document.

// Adopt brings the grants in line with the document that has just become active. before is its predecessor, and chosen
// has what the region's operators have chosen for those that it removes.
func (r *Registry) Adopt(ex *module.Exec, before *federation.Document, chosen []entry.Removal) error {
	// New operators come first, so that a login does not end with the inviter whom the same document removes.
	if err := errors.Join(r.acceptOperators(ex, before), r.acceptRegions(ex), r.removeRegions(ex, before)); err != nil {
		return err
	}

	for _, operator := range before.RemovedOperators(ex.Doc, ex.Region.Name) {
		// A region cannot refuse what a quorum has decided, although its ledger may lack an approval after a recovery.
		// Nobody has reviewed the grants then, so they are revoked.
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

// awaitDocument records that the grant of an operator or a region waits for a document with its key.
func awaitDocument(ex *module.Exec, g *grant.Grant) error {
	key, waits := g.Keys[grant.LogKey]
	if !waits {
		key, waits = g.Keys[grant.OperatorKey]
	}
	if !waits {
		return nil
	}
	return kv.Save(ex.Tx, stateAwaited.Key(string(key[:])), g.Key)
}

// findAwaitingGrant returns the pending grant that waits for a document with a key.
func findAwaitingGrant(ex *module.Exec, listed federation.Key) (_ *grant.Grant, found bool, err error) {
	var holder federation.Key
	found, err = kv.Load(ex.Tx, stateAwaited.Key(string(listed[:])), &holder)
	if err != nil || !found {
		return nil, false, err
	}

	g, _, err := loadGrant(ex.Tx, holder)
	return g, g.State == grant.Pending, err
}

// acceptOperators settles the logins of the operators that the document has added. An operator must be new: otherwise
// any document would accept a login that somebody has requested with a stolen operator key.
func (r *Registry) acceptOperators(ex *module.Exec, before *federation.Document) error {
	previous, _ := before.Region(ex.Region.Name)
	for _, operator := range ex.Region.Operators {
		login, found, err := findAwaitingGrant(ex, operator)
		if err != nil {
			return err
		}
		if !found || login.Role != grant.Operator || previous.IsOperator(operator) {
			continue
		}

		if err := r.finalizeGrant(ex, login); err != nil {
			return err
		}
	}
	return nil
}

// acceptRegions settles the requests of the regions that the document lists.
func (r *Registry) acceptRegions(ex *module.Exec) error {
	for i := range ex.Doc.Regions {
		region := &ex.Doc.Regions[i]
		request, found, err := findAwaitingGrant(ex, region.LogKey)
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

// revokeRegion revokes the grant of a region, if it has one.
func (r *Registry) revokeRegion(ex *module.Exec, name string) error {
	var key federation.Key
	found, err := kv.Load(ex.Tx, stateRegionGrant.Key(name), &key)
	if err != nil || !found {
		return err
	}

	ex.Tx.Delete(stateRegionGrant.Key(name))
	return r.revokeGrantOf(ex, key)
}

// addInitialLogins records the logins of the document with which the ledger begins.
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

		// Two operators' keys can be made to begin alike. That must not stop the nodes that copy this ledger.
		if _, nameTaken := errors.AsType[*pci.Reject](err); err != nil && !nameTaken {
			return err
		}
	}
	return nil
}
