package registry

import (
	"errors"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

const voterNameBytesMax = 80

// Voter is a node that should vote in the region's Raft.
type Voter struct {
	_         struct{} `cbor:",toarray"`
	Name      string
	NodeKey   [32]byte
	Addresses []string
	Index     int64 // of the entry that added it; 0 for a voter of the first document
}

// voterSet lists the nodes that should vote, in the order in which they were added.
type voterSet struct {
	_      struct{} `cbor:",toarray"`
	Active []Voter
}

// find returns the position of a voter, or denies an unknown one.
func (vs *voterSet) find(node [32]byte) (int, error) {
	i := slices.IndexFunc(vs.Active, func(v Voter) bool { return v.NodeKey == node })
	if i < 0 {
		return 0, module.Deny(pci.RejectInvariantFailed, reasonVoterUnknown)
	}
	return i, nil
}

type voterChange struct {
	op       string
	voter    Voter
	replaces federation.Key
}

// readVoter parses payload.data of region.voter.
func (a *Action) readVoter(data *pci.Object) {
	change := voterChange{op: data.Text("op", 16)}
	key, err := federation.ParseKey(data.Text("node", 64))
	if err != nil {
		data.Failf("data.node: %v", err)
	}

	change.voter = Voter{NodeKey: key}
	switch change.op {
	case action.VoterAdd, action.VoterReplace:
		change.voter.Name = data.Text("name", voterNameBytesMax)
		if err := entry.CheckAgentID(change.voter.Name); err != nil {
			data.Failf("data.name: %v", err)
		}
		if data.Has("addresses") {
			change.voter.Addresses = data.Texts("addresses", federation.AddressesMax, federation.AddressBytesMax)
		}
		if err := federation.CheckAddresses(change.voter.Addresses); err != nil {
			data.Failf("data.addresses: %v", err)
		}
		if change.op == action.VoterReplace {
			if change.replaces, err = federation.ParseKey(data.Text("replaces", 64)); err != nil {
				data.Failf("data.replaces: %v", err)
			}
		}
	case action.VoterRemove, action.VoterTransfer:
	default:
		data.Failf("invalid data.op %q: must be add, remove, replace or transfer", change.op)
	}

	a.voter = change
}

// VoterOp returns data.op of region.voter, and "" for other actions.
func (a *Action) VoterOp() string { return a.voter.op }

// VoterKey returns data.node of region.voter.
func (a *Action) VoterKey() [32]byte { return a.voter.voter.NodeKey }

// loadVoters reads the nodes that should vote in the region.
func loadVoters(g store.Getter) (*voterSet, error) {
	vs := &voterSet{}
	_, err := kv.Load(g, stateVoters.Key(""), vs)
	return vs, err
}

// changeVoters applies region.voter, which adds, removes or replaces a voter. The leader then changes Raft's
// configuration to match. A leadership transfer changes no state, so it only checks that the target is a voter.
func (r *Registry) changeVoters(ex *module.Exec, by grant.Issuer, c *voterChange) error {
	vs, err := loadVoters(ex.Tx)
	if err != nil {
		return err
	}

	switch c.op {
	case action.VoterTransfer:
		_, err = vs.find(c.voter.NodeKey)
		return err
	case action.VoterAdd:
		err = r.addVoter(ex, vs, c.voter, by)
	case action.VoterReplace:
		err = r.removeVoter(ex, vs, c.replaces)
		if err == nil {
			err = r.addVoter(ex, vs, c.voter, by)
		}
	default:
		if len(vs.Active) == 1 {
			return module.Deny(pci.RejectInvariantFailed, reasonLastVoter)
		}
		err = r.removeVoter(ex, vs, c.voter.NodeKey)
	}

	if err != nil {
		return err
	}
	return kv.Save(ex.Tx, stateVoters.Key(""), vs)
}

// addVoter appends a voter to vs, which the caller must save. It denies a current or former voter, and one above
// [federation.VotersMax].
func (r *Registry) addVoter(ex *module.Exec, vs *voterSet, voter Voter, by grant.Issuer) error {
	if _, err := vs.find(voter.NodeKey); err == nil {
		return module.Deny(pci.RejectInvariantFailed, reasonVoterExists)
	}

	// A removed voter can never return with the same key: it may have lost its disk since, and with it the Raft votes
	// that it cast.
	wasVoter, err := kv.Has(ex.Tx, stateFormerVoter.Key(string(voter.NodeKey[:])))
	if err != nil {
		return err
	}
	if wasVoter {
		return module.Deny(pci.RejectInvariantFailed, reasonVoterIDSpent)
	}
	if len(vs.Active) >= federation.VotersMax {
		return module.Deny(pci.RejectInvariantFailed, reasonVotersFull)
	}

	// If the node joined by invitation, its access must no longer end with that invitation.
	if err := r.finalizeVoterGrant(ex, voter.NodeKey, by); err != nil {
		return err
	}

	voter.Index = ex.EntryIndex
	vs.Active = append(vs.Active, voter)
	return nil
}

// removeVoter deletes a voter from vs, which the caller must save. It revokes the voter's access, and retires its key
// permanently, because a node that returned without its disk could vote twice in a term.
func (r *Registry) removeVoter(ex *module.Exec, vs *voterSet, node federation.Key) error {
	i, err := vs.find(node)
	if err != nil {
		return err
	}
	if err := r.revokeGrantOf(ex, node); err != nil {
		return err
	}

	vs.Active = slices.Delete(vs.Active, i, i+1)
	return kv.Save(ex.Tx, stateFormerVoter.Key(string(node[:])), ex.EntryIndex)
}

// KeepOnlyVoter removes all voters except survivor, from whose disk the region is recovered, so that their keys can
// never vote again. It also closes the invitations that a lost entry may have used. It denies a survivor that is not a
// voter.
func (r *Registry) KeepOnlyVoter(ex *module.Exec, survivor federation.Key) error {
	vs, err := loadVoters(ex.Tx)
	if err != nil {
		return err
	}
	if _, err := vs.find(survivor); err != nil {
		return err
	}

	// Go backward, because removeVoter shortens the list.
	for i := len(vs.Active) - 1; i >= 0; i-- {
		if vs.Active[i].NodeKey == survivor {
			continue
		}
		if err := r.removeVoter(ex, vs, vs.Active[i].NodeKey); err != nil {
			return err
		}
	}

	return errors.Join(r.closeInvitations(ex), kv.Save(ex.Tx, stateVoters.Key(""), vs))
}
