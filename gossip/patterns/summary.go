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
	summaryInterval = 10 * time.Second // between two looks at the state
	summaryTTL      = 10 * time.Minute
	summaryAheadMax = time.Minute // of the leader's clock; a summary from the future would block later ones
)

// summary is what a region tells its federation about patterns. Its leader signs it with the region's cosign key.
type summary struct {
	region   string
	signedAt time.Time
	own      []outcome.ListedPattern // of its children and its agents; see [fsm.View.Patterns]
	parent   []outcome.ListedPattern
}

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

func (s *Store) isCurrent(sum *summary) bool {
	age := s.cfg.Wall().Sub(sum.signedAt)
	return age >= -summaryAheadMax && age <= summaryTTL
}

// validateSummary rejects nothing, because another version of the program or of the document may accept the summary.
func (s *Store) validateSummary(env *pci.Envelope) gossip.Validation {
	received, err := readSummary(env)
	region, known := s.cfg.Document().Region(received.region)
	signedByRegion := known && region.CosignKey == env.Sender.PublicKey
	if err != nil || !signedByRegion || !s.isCurrent(&received) {
		return gossip.Validation{Result: gossip.Ignore}
	}
	// Summaries have a relay limit of their own, so that agents cannot use it up.
	return gossip.Validation{Result: gossip.Accept, Origin: received.region, RelayLimit: "summary/" + received.region}
}

// addSummary keeps a validated summary if it is its region's latest.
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

// mergeSummaries returns the patterns of all current summaries, those with the most children first. A child is
// registered in one region, so the counts of the regions add up. All regions get the parent's count, so that is taken
// once.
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

	// The regions take turns, which decides between equal counts.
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

// ForChildren returns the list that this federation sends to its children.
func (s *Store) ForChildren() (list []outcome.ListedPattern) {
	for _, row := range s.mergeSummaries("") {
		list = append(list, outcome.ListedPattern{Name: row.Name, Statement: row.Statement, Children: row.Children})
	}
	return pattern.Fit(list)
}

// ForParent returns the region's own list. It comes from the region's state, which has nothing from the parent. So
// there is no echo.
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

// FromParent takes the parent's list, and shares it at once if it has changed.
func (s *Store) FromParent(list []outcome.ListedPattern) {
	list = pattern.Fit(list)
	if !slices.Equal(list, s.lastSummary().parent) {
		s.pendingParentList.Store(&list)
		s.summaryTask.RunWithin(0)
	}
}

func (s *Store) lastSummary() summary {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.summaries[s.cfg.Region]
}

// Start makes this node share its region's summary while it leads.
func (s *Store) Start() {
	s.summaryTask.Start(periodic.Vary(summaryInterval), func() time.Duration {
		if err := s.shareSummaryIfDue(); err != nil && s.cfg.Leading() {
			s.cfg.Logger.Warn("failed to share the region's pattern summary", "error", err)
		}
		return periodic.Vary(summaryInterval)
	})
}

// Close ends what [Store.Start] began.
func (s *Store) Close() error {
	s.summaryTask.Stop()
	return nil
}

// shareSummaryIfDue shares the region's summary if it has changed, and now and then for nodes that have restarted or
// missed it.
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
	due := !last.signedAt.IsZero() && s.cfg.Wall().Sub(last.signedAt) >= interval
	unchanged := slices.Equal(own, last.own) && slices.Equal(*parent, last.parent)
	if unchanged && !due {
		return nil
	}
	return s.shareSummary(own, *parent)
}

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
