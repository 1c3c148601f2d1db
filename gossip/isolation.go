package gossip

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// regionsSeenMax limits the table of other regions. A federation document has at most 149.
const regionsSeenMax = 256

// LocalStatus says whether a node is isolated from the other regions.
type LocalStatus struct {
	// Local is true while the node hears from no other region. Its own region continues: commits stay valid and are
	// attested later.
	Local bool
	// Since is the time of the last contact if Local is true, and otherwise the time since which there has been
	// contact.
	Since time.Time
	// Regions lists the other regions that this node has heard from or is connected to, sorted by name.
	Regions []RegionContact
}

// RegionContact is what a node knows about its contact with another region.
type RegionContact struct {
	Region string
	// Heard is when the last message signed by this region was accepted, from whichever peer; zero if none was.
	Heard time.Time
	// Connected is the number of the region's nodes that this node is connected to.
	Connected int
}

// isolation tracks a node's contact with other regions, and whether it is in local-only mode.
type isolation struct {
	mu                  sync.Mutex
	isIsolated          bool
	since               time.Time
	lastContactByRegion map[string]time.Time
	lastContact         time.Time // with any other region
	connsByRegion       map[string]int
}

// recordContact records that another region was active at a given time. Once the table is full, a new region updates
// only lastContact.
func (i *isolation) recordContact(region string, at time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if at.After(i.lastContact) {
		i.lastContact = at
	}

	last, known := i.lastContactByRegion[region]
	if !known && len(i.lastContactByRegion) >= regionsSeenMax {
		return
	}
	if !known || at.After(last) {
		i.lastContactByRegion[region] = at
	}
}

// SeenRegion records that another region was active at a given time, as reported by a source that this node trusts.
// Such contact shows that this node is not isolated. It ignores this node's own region, and times in the future.
func (r *Router) SeenRegion(region string, at time.Time) {
	if region != "" && region != r.access.Region() && !at.After(time.Now()) {
		r.isolation.recordContact(region, at)
	}
}

// recordMessageOrigin records an accepted message as contact with the region that signed it or, if there is none, with
// the region of the peer that sent it. A node without such contact reports that it is isolated.
func (r *Router) recordMessageOrigin(from peer.ID, origin string, now time.Time) {
	if origin == "" {
		origin = r.access.RegionOf(from)
	}
	r.SeenRegion(origin, now)
}

// update stores the connection counts, and marks the node as isolated if its last contact with another region was
// silenceMax or longer ago. It reports whether the node has entered or left that state.
func (i *isolation) update(now time.Time, connsByRegion map[string]int, silenceMax time.Duration) (changed bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.connsByRegion = connsByRegion
	isIsolated := now.Sub(i.lastContact) >= silenceMax
	if isIsolated == i.isIsolated {
		return false
	}
	i.isIsolated = isIsolated
	i.since = now
	if isIsolated {
		i.since = i.lastContact
	}
	return true
}

// LocalOnly reports whether this node is isolated from the other regions, and lists its last contact and its
// connections with each.
func (r *Router) LocalOnly() LocalStatus {
	i := &r.isolation
	i.mu.Lock()
	defer i.mu.Unlock()
	st := LocalStatus{Local: i.isIsolated, Since: i.since}
	regions := slices.AppendSeq(slices.Collect(maps.Keys(i.connsByRegion)), maps.Keys(i.lastContactByRegion))
	slices.Sort(regions)
	for _, region := range slices.Compact(regions) {
		contact := RegionContact{
			Region:    region,
			Heard:     i.lastContactByRegion[region],
			Connected: i.connsByRegion[region],
		}
		st.Regions = append(st.Regions, contact)
	}
	return st
}

// checkIsolation marks this node as isolated (local-only mode) if the other regions have been silent for too long, or
// clears that mark, and logs the change.
func (r *Router) checkIsolation(now time.Time) {
	connsByRegion := make(map[string]int)
	for _, p := range r.host.Network().Peers() {
		for _, region := range r.access.Place(p).Regions {
			if region != r.access.Region() {
				connsByRegion[region]++
			}
		}
	}

	silenceMax := r.cfg.silenceLimit(len(connsByRegion) > 0)
	if doc := r.access.Document(); doc == nil || len(doc.Regions) < 2 {
		silenceMax = math.MaxInt64 // there are no other regions
	}

	changed := r.isolation.update(now, connsByRegion, silenceMax)
	if !changed {
		return
	}
	if st := r.LocalOnly(); st.Local {
		r.cfg.Logger.Warn("no messages from other regions; this region keeps committing on its own, and its " +
			"entries will be attested once other regions are reachable")
	} else {
		r.cfg.Logger.Info("receiving messages from other regions again", "regions", len(st.Regions))
	}
}
