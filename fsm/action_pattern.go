package fsm

import (
	"cmp"
	"slices"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
)

// offer has the patterns that one region of a child has reported last, or the newest ones of this region's agents.
// Their texts stay in the ledger.
type offer struct {
	_          struct{} `cbor:",toarray"`
	Child      string   // "" for this region's agents
	TimeMillis int64    // log time of the report
	Patterns   []offered
}

type offered struct {
	_           struct{} `cbor:",toarray"`
	ID          string   // see [pattern.ID]
	Index       int64    // of the entry with the text
	Agent, Name string   // only of an agent's pattern
}

func (*parsedAction) readInjection(o *pci.Object) { pattern.ReadReport(o) }

// reportInjection accepts only a person's report. It changes no state, because finders read the entries.
func (*Machine) reportInjection(eval *evaluation) error {
	if !eval.sender.Operator && !eval.sender.Agent.Approver {
		return module.Deny(pci.RejectRoleViolation, approvals.ReasonNoApprover)
	}
	return nil
}

// elevatePattern adds an agent's pattern to the region's offer. If that is full, the agent with the most places loses
// its oldest.
func (m *Machine) elevatePattern(eval *evaluation) error {
	var own offer
	key := stateOffer.Key("")
	p := &eval.act.elevated
	if _, err := kv.Load(m.txn, key, &own); err != nil {
		return err
	}

	added := offered{
		ID:    pattern.ID(p.Name, p.Statement),
		Index: m.log.Size(),
		Agent: eval.env.Sender.AgentID,
		Name:  p.Name,
	}

	own.Patterns = slices.DeleteFunc(own.Patterns, func(x offered) bool {
		return x.Agent == added.Agent && x.Name == added.Name
	})
	own.Patterns = slices.Insert(own.Patterns, 0, added)
	if len(own.Patterns) > pattern.ListMax {
		oldest := oldestOfBusiestAgent(own.Patterns)
		own.Patterns = slices.Delete(own.Patterns, oldest, oldest+1)
	}

	return kv.Save(m.scratch, key, &own)
}

// oldestOfBusiestAgent returns the index of the oldest pattern of the agent that has the most. The list is newest
// first. Among agents with equally many, it takes the one whose pattern is oldest.
func oldestOfBusiestAgent(patterns []offered) (oldest int) {
	places := map[string]int{}
	most := 0
	for i, p := range patterns {
		places[p.Agent]++
		if places[p.Agent] >= most {
			most = places[p.Agent]
			oldest = i
		}
	}
	return oldest
}

// reportPatterns replaces the offer of a child's region. It drops the counts that the child claims.
func (m *Machine) reportPatterns(eval *evaluation) error {
	var last offer
	key := stateOffer.Key(eval.env.Sender.AgentID)
	found, err := kv.Load(m.txn, key, &last)
	if err != nil {
		return err
	}
	if found && eval.at.Log < last.TimeMillis+pattern.ReportInterval.Milliseconds() {
		return module.UnrecordedError{
			Reject: pci.Rejectf(pci.RejectInvariantFailed,
				"a region of a child may report its patterns once in %v: try again later",
				pattern.ReportInterval),
		}
	}

	o := offer{Child: eval.act.child.Name, TimeMillis: eval.at.Log}
	for _, x := range eval.act.child.Patterns {
		o.Patterns = append(o.Patterns, offered{ID: pattern.ID(x.Name, x.Statement), Index: m.log.Size()})
	}
	return kv.Save(m.scratch, key, &o)
}

// Reported returns the IDs of the patterns that a region of a child has reported last. A report before the horizon
// does not count, so the child repeats it.
func (v *View) Reported(child, region string) (ids []string, err error) {
	var o offer
	_, err = kv.Load(v.snap, stateOffer.Key(entry.ChildAgent(child, region)), &o)
	for _, x := range o.Patterns {
		if x.Index >= v.Horizon() {
			ids = append(ids, x.ID)
		}
	}
	return ids, err
}

// candidate is an offered pattern with the number of children that report it.
type candidate struct {
	offered
	children int64
	turn     int // its best place among the patterns of one child
}

// Patterns returns the region's list: the patterns that the most children report, and then those of its agents. Among
// equal counts, each child's first pattern comes before any child's second. elsewhere has the counts of the
// federation's other regions, by ID. They affect only the order.
func (v *View) Patterns(elsewhere map[string]int64) (list []outcome.ListedPattern, err error) {
	all, err := v.candidates()
	slices.SortStableFunc(all, func(a, b *candidate) int {
		return cmp.Or(
			cmp.Compare(b.children+elsewhere[b.ID], a.children+elsewhere[a.ID]),
			cmp.Compare(a.turn, b.turn),
			cmp.Compare(b.Index, a.Index),
		)
	})

	// The state has only the IDs of the patterns. Their texts are in the entries that offered them.
	for _, c := range all[:min(len(all), pattern.ListMax)] {
		e, err := v.Entry(c.Index)
		if err != nil {
			return nil, err
		}

		var a parsedAction
		if err := a.read(e.Envelope, e.Region, false); err != nil {
			return nil, err
		}

		// The entry is either a child's report or an agent's pattern. The other part is empty and matches no ID.
		elevated := outcome.ListedPattern{Name: a.elevated.Name, Statement: a.elevated.Statement}
		for _, x := range append(a.child.Patterns, elevated) {
			x.Children = c.children
			if pattern.ID(x.Name, x.Statement) == c.ID {
				list = append(list, x)
			}
		}
	}

	return pattern.Fit(list), err
}

// candidates counts the distinct children that report each pattern.
func (v *View) candidates() (all []*candidate, err error) {
	var offers []offer
	lower, upper := stateOffer.Range()
	err = v.snap.Scan(lower, upper, func(_, value []byte) error {
		offers = append(offers, offer{})
		return kv.Unmarshal(value, &offers[len(offers)-1])
	})

	type report struct{ child, patternID string }
	counted := map[report]bool{}
	byID := map[string]*candidate{}
	turns := map[string]int{} // by child: how many of its patterns were counted

	// Each region of a child has its own offer. They take turns: all first places come before any second place.
	for place := range pattern.ListMax {
		for _, o := range offers {
			if place >= len(o.Patterns) {
				continue
			}
			item := o.Patterns[place]
			if item.Index < v.Horizon() || counted[report{o.Child, item.ID}] {
				continue
			}
			counted[report{o.Child, item.ID}] = true

			c := byID[item.ID]
			if c == nil {
				c = &candidate{offered: item, turn: turns[o.Child]}
				byID[item.ID] = c
				all = append(all, c)
			}
			if o.Child != "" {
				c.children++
			}

			c.turn = min(c.turn, turns[o.Child])
			turns[o.Child]++
		}
	}

	return all, err
}
