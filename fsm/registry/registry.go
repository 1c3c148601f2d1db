// Package registry is the module of the state machine that knows who may act in a region: agents and their teams,
// grants, and Raft voters. A grant is the access record of an invitation, key or token.
//
// A public key has at most one role in a region, and a revoked key never returns. Every agent and approver that an
// operator admitted has a grant, and is revoked with it. A grant passes to the successor of a removed operator, or is
// revoked. The package does not verify the signature of a proof, and does not decide what an agent may do.
package registry

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// cachedAgentsMax is the maximum number of agents that a [Registry] or a [ViewCache] keeps decoded.
const cachedAgentsMax = 4 << 10

// Registry applies changes to the registry. Only the goroutine that applies commands may use it.
type Registry struct {
	summary      *Summary
	onAccountEnd func(ex *module.Exec, account string) error

	agents       map[string]*cachedAgent // cache by ID, because every proof reads its agent
	cacheVersion int                     // incremented by each change of an agent, to invalidate the cache

	documentKeys       map[[32]byte]struct{} // all keys in documentKeysSource
	documentKeysSource *federation.Document
}

type cachedAgent struct {
	agent        Agent
	cacheVersion int // of the registry when the agent was read
}

// Summary has counters that track changes to the region's grants. It is part of the machine's head record, so the
// caller saves it, and restores it after a denial.
type Summary struct {
	_       struct{} `cbor:",toarray"`
	Version int64    // grows with each change of a grant
	// Revocations grows whenever an agent may have been revoked.
	Revocations int64
	// HasFormerOperators is false until an operator is removed. It saves a read for each agent that is not cached.
	HasFormerOperators bool
}

// New returns a registry with an empty cache that keeps summary up to date. It calls onAccountEnd when the last agent
// of an [Agent.Account], the instances that share a name, is revoked, because that name can then be given to another.
func New(summary *Summary, onAccountEnd func(ex *module.Exec, account string) error) *Registry {
	return &Registry{summary: summary, onAccountEnd: onAccountEnd, agents: map[string]*cachedAgent{}}
}

// Bootstrap records the voters and the operators' logins (connection keys) of the federation document with which the
// ledger begins.
func (r *Registry) Bootstrap(ex *module.Exec) error {
	var initial voterSet
	for _, voter := range ex.Region.Voters {
		added := Voter{Name: voter.Name, NodeKey: voter.NodeKey, Addresses: voter.Addresses}
		initial.Active = append(initial.Active, added)
	}

	if err := kv.Save(ex.Tx, stateVoters.Key(""), &initial); err != nil {
		return err
	}
	return r.addInitialLogins(ex)
}

// CheckKeyUnused denies a public key that has or had any role in the region.
func (r *Registry) CheckKeyUnused(ex *module.Exec, key [32]byte) error {
	// A grant is the access record of a key or an invitation. It stays after a revocation.
	granted, err := kv.Has(ex.Tx, grantKey(key))
	if err != nil {
		return err
	}
	if granted {
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	}
	return r.checkKeyUnregistered(ex, key)
}

// checkKeyUnregistered denies a key that belongs to an agent, a region, or a current or former operator or voter.
// Unlike [Registry.CheckKeyUnused], it allows a key that only has a grant.
func (r *Registry) checkKeyUnregistered(ex *module.Exec, key [32]byte) error {
	if r.isKeyInDocument(ex.Doc, key) {
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	}

	for _, used := range []kv.Prefix{stateAgentByKey, stateFormerVoter, stateFormerOperator} {
		taken, err := kv.Has(ex.Tx, used.Key(string(key[:])))
		if err != nil {
			return err
		}
		if taken {
			return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
		}
	}

	vs, err := loadVoters(ex.Tx)
	if err != nil {
		return err
	}
	_, err = vs.find(key)
	isVoter := err == nil
	if isVoter {
		return module.Deny(pci.RejectInvariantFailed, reasonKeyTaken)
	}
	return nil
}

// isKeyInDocument reports whether a federation document lists a key, for any region and in any role. It caches the keys
// of the last document.
func (r *Registry) isKeyInDocument(doc *federation.Document, key [32]byte) bool {
	if r.documentKeysSource != doc {
		r.documentKeysSource = doc
		r.documentKeys = collectDocumentKeys(doc)
	}

	_, listed := r.documentKeys[key]
	return listed
}

// collectDocumentKeys returns the set of all keys in a federation document: those of its regions, operators and voters.
func collectDocumentKeys(doc *federation.Document) map[[32]byte]struct{} {
	keys := map[[32]byte]struct{}{}
	for i := range doc.Regions {
		region := &doc.Regions[i]
		for _, key := range region.Keys() {
			keys[key] = struct{}{}
		}
		for _, voter := range region.Voters {
			keys[voter.NodeKey] = struct{}{}
		}
	}
	return keys
}
