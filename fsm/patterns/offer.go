// Package patterns is the state machine module that ranks the patterns which a region's agents have elevated and its
// child federations have reported.
//
// The state holds a bounded list of IDs for each source, so no source can crowd out the others. The statements stay in
// the ledger. The package does not mine or match patterns.
//
// The horizon is the oldest entry that execution may read.
package patterns

import (
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
)

// offer is the list of patterns from one source: the latest report of one region of a child, or the latest patterns of
// this region's own agents. The statements stay in the ledger.
type offer struct {
	_          struct{} `cbor:",toarray"`
	Child      string   // "" for this region's agents
	TimeMillis int64    // log time of the report
	Patterns   []offeredPattern
}

type offeredPattern struct {
	_           struct{} `cbor:",toarray"`
	ID          string   // see [pattern.ID]
	Index       int64    // of the entry with the statement
	Agent, Name string   // only of an agent's pattern
}

// Elevate applies pattern.elevate, by which an agent shares a pattern, a named statement, with all nodes. It puts the
// pattern first in the offer, the bounded list of this region's own patterns, replacing that agent's pattern of the
// same name. If the list is full, the agent with the most patterns loses its oldest, so that none can crowd out the
// others.
func Elevate(ex *module.Exec, agentID string, elevated *pattern.Pattern) error {
	var own offer
	key := stateOffer.Key("") // other IDs are for the regions of child federations
	if _, err := kv.Load(ex.ParentTx, key, &own); err != nil {
		return err
	}

	added := offeredPattern{
		ID:    pattern.ID(elevated.Name, elevated.Statement),
		Index: ex.EntryIndex,
		Agent: agentID,
		Name:  elevated.Name,
	}

	own.Patterns = slices.DeleteFunc(own.Patterns, func(x offeredPattern) bool {
		return x.Agent == added.Agent && x.Name == added.Name
	})
	own.Patterns = slices.Insert(own.Patterns, 0, added)
	if len(own.Patterns) > pattern.ListMax {
		oldest := oldestOfBusiestAgent(own.Patterns)
		own.Patterns = slices.Delete(own.Patterns, oldest, oldest+1)
	}

	return kv.Save(ex.Tx, key, &own)
}

// oldestOfBusiestAgent returns the index of the oldest pattern of the agent that has the most. The list is latest
// first. A tie goes to the oldest pattern.
func oldestOfBusiestAgent(patterns []offeredPattern) (oldest int) {
	counts := map[string]int{}
	most := 0
	for i, p := range patterns {
		counts[p.Agent]++
		if counts[p.Agent] >= most {
			most = counts[p.Agent]
			oldest = i
		}
	}
	return oldest
}

// RecordReport stores the patterns (shared, named statements) that a region of a child federation has reported,
// replacing that region's earlier list, its offer. agentID is the ID under which the region signs. Only the patterns'
// IDs are stored, and not the counts that the child claims. It denies a report that comes too soon, without a ledger
// entry.
func RecordReport(ex *module.Exec, agentID, child string, reported []outcome.ListedPattern) error {
	var last offer
	key := stateOffer.Key(agentID)
	found, err := kv.Load(ex.ParentTx, key, &last)
	if err != nil {
		return err
	}
	if found && ex.Now.LogMillis < last.TimeMillis+pattern.ReportInterval.Milliseconds() {
		return module.UnrecordedError{
			Reject: pci.Rejectf(pci.RejectInvariantFailed,
				"a child region can report its patterns only once every %v: try again later",
				pattern.ReportInterval),
		}
	}

	o := offer{Child: child, TimeMillis: ex.Now.LogMillis}
	for _, x := range reported {
		o.Patterns = append(o.Patterns, offeredPattern{ID: pattern.ID(x.Name, x.Statement), Index: ex.EntryIndex})
	}
	return kv.Save(ex.Tx, key, &o)
}

// DropReport deletes the patterns that a region of a child federation has reported, when its agent is revoked.
func DropReport(ex *module.Exec, agentID string) { ex.Tx.Delete(stateOffer.Key(agentID)) }
