package wire

import (
	"fmt"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
)

// The kinds of events.
const (
	EventReceipt     = "receipt"     // a proof became an entry
	EventCertificate = "certificate" // a certificate covers more entries of a region
	EventLocal       = "local"       // the connection to all other regions was lost, or is back
	EventAlarm       = "alarm"       // there is a problem with a region, or it has ended
	EventRestored    = "restored"    // the region began another generation; it is sent whatever kinds were asked for
)

// MediaEvents is the media type of a stream of events.
const MediaEvents = "text/event-stream"

// HeartbeatInterval is the longest time between two messages of a node.
const HeartbeatInterval = 15 * time.Second

// ReceiptEvent is the receipt of a proof that has become an entry.
type ReceiptEvent struct {
	outcome.Receipt
	Call string `json:"call,omitempty"` // the id of the call that approval.grant or approval.end is about
}

// CertificateEvent says how many entries of a region a certificate covers.
type CertificateEvent struct {
	Region string `json:"region"`
	Size   int64  `json:"size"`
}

// LocalEvent says whether this region can reach other regions.
type LocalEvent struct {
	// true: no other region can be reached, and committed entries are attested later
	Local bool   `json:"local"`
	Since string `json:"since,omitempty"` // RFC 3339; if Local is true, the time of the last contact
}

// The values of [AlarmEvent.Kind].
const (
	AlarmEvidence    = "evidence"    // the region signed two statements that cannot both be true
	AlarmRefused     = "refused"     // the region refuses to cosign this region's checkpoints
	AlarmRefuses     = "refuses"     // this region refuses to cosign that region's checkpoints
	AlarmDiverged    = "diverged"    // executing the region's ledger gives another result
	AlarmCertificate = "certificate" // two certificates of the region contradict each other
	AlarmForked      = "forked"      // a quorum attested another ledger than the one that this region received
)

// AlarmEvent is a problem with a region that needs an operator.
type AlarmEvent struct {
	Kind   string `json:"kind"`
	Region string `json:"region"`
	Detail string `json:"detail,omitempty"`
	Over   bool   `json:"over,omitempty"` // the problem has ended
}

// EventSnapshot is a node's current knowledge about everything that events report, except receipts.
type EventSnapshot struct {
	Attested []CertificateEvent // sorted by region
	Local    LocalEvent
	Alarms   []AlarmEvent // only those that have not ended
}

const (
	// HeaderGeneration has the id of the generation that a response is based on.
	HeaderGeneration = "X-Bizra-Generation"
	// FirstGeneration is the id of a ledger that was never restored.
	FirstGeneration = "0"
	// GenerationParam is the query parameter that says to which generation the position in a request belongs.
	GenerationParam = "generation"
)

// Restored says that the region has begun another generation.
type Restored struct {
	Generation string `json:"generation"` // its id
	Continues  int64  `json:"continues"`  // entries from this index on may differ from those that the reader has seen
}

// String says what happened.
func (r *Restored) String() string {
	return fmt.Sprintf("the region was restored, and its ledger continues at entry %d as generation %s; "+
		"what you read from that entry on may be lost", r.Continues, r.Generation)
}
