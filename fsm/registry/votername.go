package registry

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// skippedNamesMax bounds the search for a free name, because an operator can occupy any number of them.
const skippedNamesMax = 256

// chooseVoterName returns the name for a node that joins by invitation to become a voter. That is the name that an
// operator gave to a single-use invitation, or else the next free number, such as eu-4. The invitee cannot choose it,
// so it cannot impersonate another voter.
func chooseVoterName(ex *module.Exec, invitation *grant.Grant, node federation.Key) (string, error) {
	vs, err := loadVoters(ex.Tx)
	if err != nil {
		return "", err
	}

	// An invitation without a chosen name has one derived from its key. A bootstrap voter is not in the index of
	// invitees' names (grants), so an invitation can have its name.
	isChosen := invitation.IsSingleUse() && invitation.Name != grant.NameFor(string(grant.Voter), invitation.Key)
	if isChosen && !vs.hasName(invitation.Name) {
		return invitation.Name, nil
	}

	// After a recovery, nothing has the names of the lost bootstrap voters, so every former voter uses up a number.
	var taken uint64
	lower, upper := stateFormerVoter.Range()
	err = ex.Tx.Scan(lower, upper, func(_, _ []byte) error {
		taken++
		return nil
	})
	if err != nil {
		return "", err
	}

	prefix := ex.Region.Name + "-"
	var highest uint64
	for _, v := range vs.Active {
		digits, isNumbered := strings.CutPrefix(v.Name, prefix)
		if number, err := strconv.ParseUint(digits, 10, 32); isNumbered && err == nil {
			highest = max(highest, number)
			taken++
		}
	}
	highest = max(highest, taken)

	// The names of pending and former voters are skipped, so that one name never means two nodes.
	for number := highest + 1; number <= highest+skippedNamesMax; number++ {
		name := fmt.Sprint(prefix, number)
		if slices.ContainsFunc(ex.Region.Voters, func(v federation.Voter) bool { return v.Name == name }) {
			continue // a bootstrap voter has no grant, but the document still lists it
		}

		used, err := kv.Has(ex.Tx, stateGrantName.Key(name))
		if err != nil || !used {
			return name, err
		}
	}

	// Operators can occupy any number of names, so the search is bounded. Fall back to a name derived from the key.
	return grant.NameFor(ex.Region.Name, node), nil
}

// checkNotVoterName denies a name that belongs to a current voter. The index of names does not catch that, because it
// covers only grants, and a bootstrap voter has none.
func checkNotVoterName(ex *module.Exec, name string) error {
	vs, err := loadVoters(ex.Tx)
	if err == nil && vs.hasName(name) {
		err = module.Deny(pci.RejectInvariantFailed, grant.ReasonNameTaken)
	}
	return err
}

func (vs *voterSet) hasName(name string) bool {
	return slices.ContainsFunc(vs.Active, func(v Voter) bool { return v.Name == name })
}
