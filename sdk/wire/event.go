package wire

import (
	"fmt"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
)

// The kinds of events.
const (
	EventReceipt     = "receipt"     // a proof was recorded in the ledger
	EventCertificate = "certificate" // a certificate covers more entries of a region
	EventLocal       = "local"       // connectivity to all other regions was lost or restored
	EventAlarm       = "alarm"       // a problem with a region was detected or resolved
	EventRestored    = "restored"    // the region started a new generation; sent regardless of the requested kinds
)

// MediaEvents is the media type of a stream of events.
const MediaEvents = "text/event-stream"

// HeartbeatInterval is the maximum interval between messages from a node.
const HeartbeatInterval = 15 * time.Second

// ReceiptEvent carries the receipt for a proof that was recorded in the ledger.
type ReceiptEvent struct {
	outcome.Receipt
	Call string `json:"call,omitempty"` // ID of the call that approval.grant or approval.end refers to
}

// CertificateEvent reports how many of a region's entries a certificate covers.
type CertificateEvent struct {
	Region string `json:"region"`
	Size   int64  `json:"size"`
}

// LocalEvent reports whether this region can reach other regions.
type LocalEvent struct {
	// Local is true if no other region is reachable. Committed entries are then attested later.
	Local bool   `json:"local"`
	Since string `json:"since,omitempty"` // RFC 3339; if Local is true, the time of the last contact
}

// The values of [AlarmEvent.Kind].
const (
	AlarmEvidence    = "evidence"    // the region signed two conflicting statements
	AlarmRefused     = "refused"     // the region refuses to cosign this region's checkpoints
	AlarmRefuses     = "refuses"     // this region refuses to cosign that region's checkpoints
	AlarmDiverged    = "diverged"    // replaying the region's ledger produced a different result
	AlarmCertificate = "certificate" // two certificates of the region contradict each other
	AlarmForked      = "forked"      // a quorum attested a ledger that differs from the one this region received
)

// AlarmEvent reports a problem with a region that requires operator attention.
type AlarmEvent struct {
	Kind   string `json:"kind"`
	Region string `json:"region"`
	Detail string `json:"detail,omitempty"`
	Over   bool   `json:"over,omitempty"` // the problem is resolved
}

// EventSnapshot is a node's current view of everything that events report, except receipts.
type EventSnapshot struct {
	Attested []CertificateEvent // sorted by region
	Local    LocalEvent
	Alarms   []AlarmEvent // active alarms only
}

const (
	// HeaderGeneration carries the ID of the generation that a response is based on.
	HeaderGeneration = "X-Bizra-Generation"
	// FirstGeneration is the generation ID of a ledger that has never been restored.
	FirstGeneration = "0"
	// GenerationParam is the query parameter that specifies which generation a request's position refers to.
	GenerationParam = "generation"
)

// Restored reports that the region has started a new generation.
type Restored struct {
	Generation string `json:"generation"` // ID of the new generation
	Continues  int64  `json:"continues"`  // first index at which entries may differ from those already read
}

// String returns a human-readable description of the event.
func (r *Restored) String() string {
	return fmt.Sprintf("the region was restored, and its ledger continues at entry %d as generation %s; "+
		"entries that you read from that point onward may be lost", r.Continues, r.Generation)
}
