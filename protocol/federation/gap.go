package federation

import (
	"time"

	"github.com/bizra/bizra/governance/constitution"
)

const (
	// votesPerSecond is the highest rate of votes that all other regions together can request from one region under the
	// default gap.
	votesPerSecond = 640
	// defaultGapMillisMax keeps the default of a large federation well below a round trip between continents.
	defaultGapMillisMax = 50
)

// GossipInterval is the minimum time between two attestation messages that a leader gossips on one topic. Gossip
// reaches every node, and its rate limits assume one checkpoint per region and second. The interval is shorter than
// that, so that periodic checkpoints always fit.
const GossipInterval = 800 * time.Millisecond

// CheckpointGap returns the minimum time between two checkpoints of one region. A region checkpoints at this rate while
// clients wait for attestation, and the others limit their votes for that region to the same rate.
//
// It is the constitution's checkpoint_gap_ms. The default is 5 ms with 4 regions, 15 ms with 10, and 50 ms with 33 or
// more.
func (d *Document) CheckpointGap() time.Duration {
	millis := d.Constitution.Limits.CheckpointGapMillis
	if millis == 0 {
		// Choose the gap so that all other regions together ask one region for at most votesPerSecond cosignatures.
		others := int64(len(d.Regions) - 1)
		millis = (others*1000 + votesPerSecond - 1) / votesPerSecond
		millis = min(max(millis, constitution.CheckpointGapMillisMin), defaultGapMillisMax)
	}
	return time.Duration(millis) * time.Millisecond
}
