package patterns

import (
	"cmp"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
)

// View reads the offered patterns in one state. Any goroutine may use it.
type View struct {
	state     store.Reader
	horizon   int64
	readEntry func(index int64) (*entry.Entry, error)
}

// NewView returns a view of the patterns in a state.
func NewView(at module.Snapshot) View {
	return View{state: at.State, horizon: at.Latest.HorizonIndex, readEntry: at.Entry}
}

// Reported returns the IDs of the patterns (shared, named statements) that a region of a child federation has reported
// last. A report before the horizon may be pruned. It is omitted, so that the child repeats it.
func (v View) Reported(child, region string) (ids []string, err error) {
	var o offer
	_, err = kv.Load(v.state, stateOffer.Key(entry.ChildAgent(child, region)), &o)
	for _, x := range o.Patterns {
		if x.Index >= v.horizon {
			ids = append(ids, x.ID)
		}
	}
	return ids, err
}

// candidate is an offered pattern with the number of children that report it.
type candidate struct {
	offeredPattern
	childCount int64
	bestRank   int // its best rank among the patterns of one child
}

// List returns the region's ranked list of patterns, which are shared, named statements: those that the most child
// federations report, and then those of its own agents. Among equal counts, each child's first pattern comes before any
// child's second. remoteCounts has the counts from the federation's other regions, by pattern ID, which affect only the
// order.
func (v View) List(remoteCounts map[string]int64) (list []outcome.ListedPattern, err error) {
	all, err := v.listCandidates()
	slices.SortStableFunc(all, func(a, b *candidate) int {
		return cmp.Or(
			cmp.Compare(b.childCount+remoteCounts[b.ID], a.childCount+remoteCounts[a.ID]),
			cmp.Compare(a.bestRank, b.bestRank),
			cmp.Compare(b.Index, a.Index),
		)
	})

	// The state has only the IDs of the patterns. Their statements are in the entries that offered them.
	for _, c := range all[:min(len(all), pattern.ListMax)] {
		e, err := v.readEntry(c.Index)
		if err != nil {
			return nil, err
		}

		sent, err := parsePatterns(e.Envelope)
		if err != nil {
			return nil, err
		}

		for _, x := range sent {
			x.Children = c.childCount
			if pattern.ID(x.Name, x.Statement) == c.ID {
				list = append(list, x)
			}
		}
	}

	return pattern.Fit(list), err
}

// parsePatterns returns the patterns (shared, named statements) in an accepted proof, which is either a child
// federation's report or one agent's pattern.elevate.
func parsePatterns(env *pci.Envelope) ([]outcome.ListedPattern, error) {
	data := pci.ReadObject(env.Payload.Data)
	data.Any("region") // the machine has checked it

	if env.Payload.Action == action.ChildReport {
		report := entry.ReadChildAction(action.ChildReport, data)
		return report.Patterns, data.Done()
	}

	elevated := pattern.Read(data)
	return []outcome.ListedPattern{{Name: elevated.Name, Statement: elevated.Statement}}, data.Done()
}

// listCandidates returns the patterns (shared, named statements) in all offers, each with the number of distinct child
// federations that report it. An offer is the ranked list of one child's region, or of this region's own agents, for
// which Child is "". Patterns from before the horizon are skipped.
func (v View) listCandidates() (all []*candidate, err error) {
	var offers []offer
	lower, upper := stateOffer.Range()
	err = v.state.Scan(lower, upper, func(_, value []byte) error {
		offers = append(offers, offer{})
		return kv.Unmarshal(value, &offers[len(offers)-1])
	})

	type report struct{ child, patternID string }
	counted := map[report]bool{}
	byID := map[string]*candidate{}
	nextRank := map[string]int{} // by child: how many of its patterns were counted

	// Each region of a child has its own offer. Interleave them, so that every first pattern comes before any second
	// one.
	for rank := range pattern.ListMax {
		for _, o := range offers {
			if rank >= len(o.Patterns) {
				continue
			}
			item := o.Patterns[rank]

			// A child counts once per pattern, however many of its regions report it.
			if item.Index < v.horizon || counted[report{o.Child, item.ID}] {
				continue
			}
			counted[report{o.Child, item.ID}] = true

			c := byID[item.ID]
			if c == nil {
				c = &candidate{offeredPattern: item, bestRank: nextRank[o.Child]}
				byID[item.ID] = c
				all = append(all, c)
			}
			if o.Child != "" {
				c.childCount++
			}

			c.bestRank = min(c.bestRank, nextRank[o.Child])
			nextRank[o.Child]++
		}
	}

	return all, err
}
