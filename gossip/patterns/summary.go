package patterns

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
)

const (
	// actionSummary is the payload.action of a summary. No region accepts it as a proof.
	actionSummary   = "pattern.summary"
	summaryInterval = 10 * time.Second // between two checks for changes
	summaryTTL      = 10 * time.Minute
	summaryAheadMax = time.Minute // of the leader's clock; a summary from the future would block later ones
)

// summary is a region's list of patterns for the rest of its federation. Its leader signs it with the region's cosign
// key.
type summary struct {
	region   string
	signedAt time.Time
	own      []outcome.ListedPattern // of its children and its agents; see [fsm.View.Patterns]
	parent   []outcome.ListedPattern // from the parent federation
}

// readSummary parses a region's summary from an envelope. It has two lists of patterns (statements that agents share):
// the region's own, and the one from the parent federation. It does not check who has signed it.
func readSummary(env *pci.Envelope) (summary, error) {
	data := pci.ReadObject(env.Payload.Data)
	parsed := summary{
		region:   data.Text("region", pattern.RegionBytesMax),
		signedAt: time.UnixMicro(env.TimestampMicros()),
		own:      pattern.ReadList(data, "own"),
		parent:   pattern.ReadList(data, "parent"),
	}
	return parsed, data.Done()
}

// isCurrent reports whether a region's list of patterns (its summary) has not expired, and is at most summaryAheadMax
// ahead of this node's clock. A summary from the future would block later ones.
func (s *Store) isCurrent(sum *summary) bool {
	age := s.cfg.Wall().Sub(sum.signedAt)
	return age >= -summaryAheadMax && age <= summaryTTL
}

// validateSummary accepts a region's list of patterns (its summary) if it is current, and signed with that region's
// cosign key in the federation document. The caller has verified the envelope's signature. It ignores any other summary
// instead of rejecting it, because another version of the program or of the document may accept it.
func (s *Store) validateSummary(env *pci.Envelope) gossip.Validation {
	received, err := readSummary(env)
	region, known := s.cfg.Document().Region(received.region)
	signedByRegion := known && region.CosignKey == env.Sender.PublicKey
	if err != nil || !signedByRegion || !s.isCurrent(&received) {
		return gossip.Validation{Result: gossip.Ignore}
	}
	// Summaries have a separate rate limit for relaying, so that a flood of patterns from agents cannot exhaust it.
	return gossip.Validation{Result: gossip.Accept, Origin: received.region, RelayLimit: "summary/" + received.region}
}

// addSummary stores a validated summary, a region's list of patterns, if it is its region's latest, and drops expired
// ones.
func (s *Store) addSummary(env *pci.Envelope) error {
	received, err := readSummary(env)
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.summaries, func(_ string, old summary) bool { return !s.isCurrent(&old) })
	if err == nil && received.signedAt.After(s.summaries[received.region].signedAt) {
		s.summaries[received.region] = received
	}
	return err
}

// mergeSummaries merges the current summaries of all regions but exceptRegion into one list. Federations form a tree,
// and a summary lists the patterns (shared statements) from a region's agents and child federations, and those from the
// parent federation, each with the number of children that report it. The most reported come first.
//
// Each child is registered in only one region, so the regions' own counts are added up. All regions receive the same
// list from the parent, so its counts are taken only once.
func (s *Store) mergeSummaries(exceptRegion string) (rows []outcome.Pattern) {
	s.mu.RLock()
	defer s.mu.RUnlock()

	if len(s.summaries) == 0 {
		return nil
	}

	rowIndex := map[outcome.Pattern]int{}
	rowFor := func(item outcome.ListedPattern, from string) *outcome.Pattern {
		row := outcome.Pattern{From: from, Name: item.Name, Statement: item.Statement}
		if _, ok := rowIndex[row]; !ok {
			rowIndex[row] = len(rows)
			rows = append(rows, row)
		}
		return &rows[rowIndex[row]]
	}

	regions := slices.Sorted(maps.Keys(s.summaries))

	// Interleave the regions' lists, so that among equal counts, each region's first pattern comes before any region's
	// second.
	for rank := range pattern.ListMax {
		for _, region := range regions {
			latest := s.summaries[region]
			if region == exceptRegion || !s.isCurrent(&latest) {
				continue
			}

			// An item that no child reports comes from an agent of the region.
			if rank < len(latest.own) && latest.own[rank].Children == 0 {
				rowFor(latest.own[rank], outcome.FromAgent).Region = region
			} else if rank < len(latest.own) {
				row := rowFor(latest.own[rank], outcome.FromChildren)
				row.Children = min(row.Children+latest.own[rank].Children, pattern.ChildrenMax)
			}

			if rank < len(latest.parent) {
				row := rowFor(latest.parent[rank], outcome.FromParent)
				row.Children = max(row.Children, latest.parent[rank].Children)
			}
		}
	}

	slices.SortStableFunc(rows, func(a, b outcome.Pattern) int { return cmp.Compare(b.Children, a.Children) })
	return rows
}

// ForChildren returns the patterns (shared statements) that this federation sends to its children in the tree of
// federations: the most reported ones of all regions, as many as fit into one list.
func (s *Store) ForChildren() (list []outcome.ListedPattern) {
	for _, row := range s.mergeSummaries("") {
		list = append(list, outcome.ListedPattern{Name: row.Name, Statement: row.Statement, Children: row.Children})
	}
	return pattern.Fit(list)
}

// ForParent returns the patterns (shared statements) that this region reports to its parent in the tree of federations.
// They come from the region's state, which contains nothing from the parent, so the parent's patterns are never echoed
// back. How many child federations report a pattern to the other regions affects only the order.
func (s *Store) ForParent() ([]outcome.ListedPattern, error) {
	childrenElsewhere := map[string]int64{}
	for _, row := range s.mergeSummaries(s.cfg.Region) {
		if row.From == outcome.FromChildren {
			childrenElsewhere[pattern.ID(row.Name, row.Statement)] = row.Children
		}
	}
	return fsm.Query(s.cfg.State, func(v *fsm.View) ([]outcome.ListedPattern, error) {
		return v.Patterns().List(childrenElsewhere)
	})
}

// FromParent receives the patterns (shared statements) from the parent in the tree of federations. If they have
// changed, it immediately triggers a new summary, in which the leader passes them on to all nodes.
func (s *Store) FromParent(list []outcome.ListedPattern) {
	list = pattern.Fit(list)
	if !slices.Equal(list, s.lastSummary().parent) {
		s.pendingParentList.Store(&list)
		s.summaryTask.RunWithin(0)
	}
}

// lastSummary returns the latest list of patterns (summary) that this region's leader has shared, or the zero value.
func (s *Store) lastSummary() summary {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.summaries[s.cfg.Region]
}

// Start starts the periodic task that shares the region's list of patterns (its summary) with all nodes while this node
// is the leader.
func (s *Store) Start() {
	s.summaryTask.Start(periodic.Vary(summaryInterval), func() time.Duration {
		if err := s.shareSummaryIfDue(); err != nil && s.cfg.Leading() {
			s.cfg.Logger.Warn("failed to share the region's pattern summary", "error", err)
		}
		return periodic.Vary(summaryInterval)
	})
}

// Close stops the task that [Store.Start] has started.
func (s *Store) Close() error {
	s.summaryTask.Stop()
	return nil
}

// shareSummaryIfDue shares the region's summary if this node is the leader and the summary has changed. It lists the
// region's own patterns (shared statements), and those from the parent federation. An unchanged one is rebroadcast as
// often as the region's liveness digest, for nodes that have restarted or missed it.
func (s *Store) shareSummaryIfDue() error {
	last := s.lastSummary()
	parent := s.pendingParentList.Swap(nil)
	if !s.cfg.Leading() {
		return nil
	}

	// Without a new list from the parent, the last one still holds.
	if !s.cfg.HasParent {
		parent = new([]outcome.ListedPattern)
	} else if parent == nil {
		parent = &last.parent
	}

	own, err := s.ForParent()
	if err != nil {
		return err
	}

	interval := gossip.DigestInterval(len(s.cfg.Document().Regions))

	// A region that has never had a pattern sends no summary.
	due := !last.signedAt.IsZero() && s.cfg.Wall().Sub(last.signedAt) >= interval
	unchanged := slices.Equal(own, last.own) && slices.Equal(*parent, last.parent)
	if unchanged && !due {
		return nil
	}
	return s.shareSummary(own, *parent)
}

// shareSummary broadcasts and stores the region's summary, which lists its own patterns (shared statements) and those
// from the parent federation. It signs it with the region's cosign key, which every node knows from the federation
// document.
func (s *Store) shareSummary(own, parent []outcome.ListedPattern) error {
	key, err := s.cfg.CosignKey()
	if err != nil {
		return err
	}

	data, err := pci.FromGo(map[string]any{
		"region": s.cfg.Region,
		"own":    pattern.ListData(own),
		"parent": pattern.ListData(parent),
	})
	if err != nil {
		return err
	}

	draft := pci.Draft{
		Timestamp: s.cfg.Wall(),
		AgentType: pci.AgentSAT,
		AgentID:   s.cfg.Region,
		Action:    actionSummary,
		Data:      data,
	}
	env, err := pci.Sign(draft, key)
	if err != nil {
		return err
	}

	until := time.Now().Add(summaryInterval)
	if err := s.cfg.Gossip.Announce(gossip.Topic{Kind: gossip.Patterns}, env.Canonical(), until); err != nil {
		return err
	}
	return s.addSummary(env)
}
