package attest

import (
	"errors"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// Views gives a machine read access to ledgers. A view is valid only during the call of fn.
type Views interface {
	// Own calls fn with the state that this region has applied. It returns the error of fn unchanged.
	Own(fn func(*fsm.View) error) error
	// Mirror calls fn with this node's mirror of another region's ledger, or does nothing if there is no mirror at the
	// moment. An error from fn means that the mirror is damaged, which does not affect the other regions: the
	// implementation should repair the mirror and return nil.
	Mirror(origin string, fn func(*fsm.View) error) error
}

// ErrUnsigned is returned, possibly wrapped, by a [RegionSigner] that does not have the signature yet. It may still be
// signing, or its keys may be unavailable. The machine retries at the next [Tick].
var ErrUnsigned = errors.New("not signed yet")

// RegionSigner signs for the region. It is called only for what the region's Raft has committed. It must not block.
type RegionSigner interface {
	// Checkpoint signs a checkpoint of this region with its log key, as [checkpoint.Sign] does.
	Checkpoint(c *checkpoint.Checkpoint) ([]byte, error)
	// Cosign signs another region's checkpoint with the cosign key, as certificate.Cosign does.
	Cosign(body []byte, unixSeconds int64) ([]byte, error)
	// Refuse signs a refusal with the cosign key, as certificate.SignedRefusal.Sign does.
	Refuse(r Refusal) ([]byte, error)
}

// Refusal says why the region does not cosign a checkpoint.
type Refusal struct {
	Checkpoint *checkpoint.Checkpoint
	Code       string // a refusal code of package certificate
	Detail     string
}

// Event is an input of [Machine.Step]: one of the following types.
type Event any

// Events.
type (
	// Tick is passed about every second, and when a delayed signature is ready.
	Tick struct{}
	// Leading says whether this node leads its region's Raft.
	Leading struct{ Leading bool }
	// Agreed says that a majority of the voters, including this one, computed the same values for this region's
	// checkpoint Number and all before it.
	Agreed struct{ Number int64 }
	// Awaited says that a client is waiting for a certificate that covers Size entries of this region.
	Awaited struct{ Size int64 }
	// Applied is the result of an attestation command in this region's Raft, whichever voter proposed it.
	Applied struct{ Result attestation.Result }
	// Executed says that the mirror of a region's ledger has advanced.
	Executed struct{ Origin string }
	// Diverged says that the mirror of a region's ledger rejects the entries or checkpoints that the region serves.
	Diverged struct {
		Origin string
		Code   string // a refusal code of package certificate
		Detail string
	}
	// Received is a message from gossip. It is not verified yet.
	Received struct{ Data []byte }
	// Requested is another region's request in an exchange. It replaces an earlier one that still waits for its
	// [Respond].
	Requested struct {
		Region   string // the sender's region, as authenticated by the stream
		Exchange *Exchange
	}
	// Responded is another region's response to a [Machine.TakeRequest].
	Responded Requested
)

// Output is something that the caller must do: one of the types from [Publish] to [Alarm].
type Output any

// Topic is a gossip topic.
type Topic struct {
	Name   string // one of the constants below
	Region string // for [TopicVotes]: whose checkpoints are voted for
}

// Topic names. docs/spec/network.md says who may publish on each.
const (
	TopicCheckpoints  = "checkpoints"
	TopicVotes        = "votes" // of one region: cosignatures and refusals
	TopicCertificates = "certificates"
	TopicEvidence     = "evidence"
)

// Outputs.
type (
	// Publish is a message to publish on a topic.
	Publish struct {
		Topic Topic
		Data  []byte
	}
	// StartExchange tells the caller to send [Machine.TakeRequest] to a region's leader.
	StartExchange struct{ Region string }
	// Respond is the response to a region's latest [Requested].
	Respond struct {
		Region   string
		Exchange *Exchange
	}
	// Propose is a command for this region's Raft.
	Propose struct {
		Command   []byte
		Statement attestation.Kind
		Origin    string
		Size      int64 // number of entries that the command votes for or certifies
	}
	// NewCertificate reports a new, verified certificate. A certificate of this region can be reported twice: when it
	// is received and when it is applied.
	NewCertificate struct {
		Origin string
		Size   int64
		Note   []byte
	}
	// Alarm reports a problem to the operators.
	Alarm struct {
		Kind   AlarmKind
		Region string // the region that it is about
		Detail string
	}
)

// AlarmKind is the subject of an alarm.
type AlarmKind string

// Alarms.
const (
	// AlarmEvidence: a region provably equivocated. If it is this region, somebody else has its keys.
	AlarmEvidence AlarmKind = "evidence"
	// AlarmCertificate: two certificates of a region contradict each other. That takes at least a third of the regions.
	AlarmCertificate AlarmKind = "certificate"
	// AlarmForked: a quorum certified a ledger that differs from this node's mirror, or from this region's own ledger.
	// Either the origin equivocated, or Byzantine regions have isolated this region.
	AlarmForked AlarmKind = "forked"
	// AlarmRefused: another region refuses a checkpoint of this one.
	AlarmRefused AlarmKind = "refused"
	// AlarmRefuses: this region refuses a checkpoint of another one.
	AlarmRefuses AlarmKind = "refuses"
	// AlarmUnproven: this region cannot compare another region's ledger with its lock. Either this region was offline
	// for too long and its operators must confirm a checkpoint, or the other region withholds hashes.
	AlarmUnproven AlarmKind = "unproven"
)
