package fsm

import (
	"cmp"
	"slices"

	"github.com/bizra/bizra/fsm/pattern"
	"github.com/bizra/bizra/pci"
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

// elevatePattern adds an agent's pattern to the region's offer. If that is full, the agent with the most places loses
// its oldest.
func (m *Machine) elevatePattern(j *evaluation) error {
	var o offer
	key := stateKeyOf(stateOffer, "")
	p := &j.act.elevated
	if _, err := load(m.enc, m.txn, key, &o); err != nil {
		return err
	}

	added := offered{
		ID:    pattern.ID(p.Name, p.Statement),
		Index: m.log.Size(),
		Agent: j.env.Sender.AgentID,
		Name:  p.Name,
	}

	o.Patterns = slices.DeleteFunc(o.Patterns, func(x offered) bool {
		return x.Agent == added.Agent && x.Name == added.Name
	})
	o.Patterns = slices.Insert(o.Patterns, 0, added)
	if len(o.Patterns) > pattern.ListMax {
		places := map[string]int{}
		most := 0
		oldest := 0
		for i, x := range o.Patterns {
			places[x.Agent]++
			if places[x.Agent] >= most {
				most = places[x.Agent]
				oldest = i
			}
		}

		o.Patterns = slices.Delete(o.Patterns, oldest, oldest+1)
	}

	return save(m.enc, m.scratch, key, &o)
}

// reportPatterns replaces the offer of a child's region. It drops the counts that the child claims.
func (m *Machine) reportPatterns(j *evaluation) error {
	var last offer
	key := stateKeyOf(stateOffer, j.env.Sender.AgentID)
	if found, err := load(m.enc, m.txn, key, &last); err != nil {
		return err
	} else if found && j.at.log < last.TimeMillis+pattern.ReportInterval.Milliseconds() {
		return unrecorded{
			pci.Rejectf(pci.RejectInvariantFailed, "a region of a child may report its patterns once in %v: try again later", pattern.ReportInterval),
		}
	}

	o := offer{Child: j.act.child.name, TimeMillis: j.at.log}
	for _, x := range j.act.child.patterns {
		o.Patterns = append(o.Patterns, offered{ID: pattern.ID(x.Name, x.Statement), Index: m.log.Size()})
	}
	return save(m.enc, m.scratch, key, &o)
}

// Reported returns the IDs of the patterns that a region of a child has reported last.
func (v *View) Reported(child, region string) (ids []string, err error) {
	var o offer
	_, err = load(v.enc, v.snap, stateKeyOf(stateOffer, ChildAgent(child, region)), &o)
	for _, x := range o.Patterns {
		ids = append(ids, x.ID)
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
func (v *View) Patterns(elsewhere map[string]int64) (list []pattern.Item, err error) {
	all, err := v.candidates()
	slices.SortStableFunc(all, func(a, b *candidate) int {
		return cmp.Or(cmp.Compare(b.children+elsewhere[b.ID], a.children+elsewhere[a.ID]), cmp.Compare(a.turn, b.turn), cmp.Compare(b.Index, a.Index))
	})
	for _, c := range all[:min(len(all), pattern.ListMax)] {
		e, err := v.Entry(c.Index)
		if err != nil {
			return nil, err
		}

		var a parsedAction
		if err := a.read(e.Envelope, e.Region, false); err != nil {
			return nil, err
		}

		for _, x := range append(a.child.patterns, pattern.Item{Name: a.elevated.Name, Statement: a.elevated.Statement}) {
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
	lower, upper := stateRange(stateOffer)
	err = v.snap.Scan(lower, upper, func(_, value []byte) error {
		offers = append(offers, offer{})
		return v.enc.dec.Unmarshal(value, &offers[len(offers)-1])
	})
	byID := map[string]*candidate{}
	counted := map[[2]string]bool{}
	turns := map[string]int{}
	for place := range pattern.ListMax { // the regions of a child take turns
		for _, o := range offers {
			if place >= len(o.Patterns) || counted[[2]string{o.Child, o.Patterns[place].ID}] {
				continue
			}

			x := o.Patterns[place]
			c := byID[x.ID]
			if c == nil {
				c = &candidate{offered: x, turn: turns[o.Child]}
				byID[x.ID], all = c, append(all, c)
			}
			if o.Child != "" {
				c.children++
			}

			c.turn, counted[[2]string{o.Child, x.ID}] = min(c.turn, turns[o.Child]), true
			turns[o.Child]++
		}
	}

	return all, err
}
