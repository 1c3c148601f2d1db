package members

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

// A message is a version byte, followed by CBOR of [body, signature]. The signature is the sending node's Ed25519
// signature of the domain and the body.
const (
	wireVersion     = 2
	heartbeatDomain = "bizra-heartbeat-v2:"
	digestDomain    = "bizra-members-digest-v1:"
	rosterDomain    = "bizra-members-roster-v1:"

	nameBytesMax    = 63
	versionBytesMax = 64
	// DigestMembersMax is the most nodes that a digest lists. Voters come first.
	DigestMembersMax = 256
)

var (
	errVersion = errors.New("unsupported message version")
	errInvalid = errors.New("invalid message")
)

// heartbeat is a node's periodic sign of life to the voters of its region.
type heartbeat struct {
	Federation string         `cbor:"federation"`
	Region     string         `cbor:"region"`
	Node       federation.Key `cbor:"node"`
	// Seq is the node's clock in Unix milliseconds, or one more than the last number if the clock has not advanced.
	Seq     uint64 `cbor:"seq"`
	Leaving bool   `cbor:"leaving"`
	Name    string `cbor:"name"`    // that the node gives itself
	Version string `cbor:"version"` // of the node's program
	Entries uint64 `cbor:"entries"` // the size of the node's ledger
	// EveryMillis is the time until the next heartbeat.
	EveryMillis uint32 `cbor:"every"`
}

func (h *heartbeat) interval() time.Duration { return time.Duration(h.EveryMillis) * time.Millisecond }

// digest is a voter's summary of the liveness of its region's nodes.
type digest struct {
	Federation string         `cbor:"federation"`
	Region     string         `cbor:"region"`
	Node       federation.Key `cbor:"node"` // the voter
	Seq        uint64         `cbor:"seq"`
	Alive      uint32         `cbor:"alive"`
	Suspect    uint32         `cbor:"suspect"`
	Left       uint32         `cbor:"left"`
	// StateVersion is the latest state version that every voter of the region supports, or 0 if the sender has not
	// heard from all of them.
	StateVersion int64          `cbor:"state_version"`
	Members      []digestMember `cbor:"members"`
}

// roster is a voter's message to the other nodes of its region: the region's digest, and counts from the digests of
// other regions.
type roster struct {
	digest
	OtherRegions []regionCounts `cbor:"world"`
}

// regionCounts is the number of nodes in each state in another region, as listed in a roster.
type regionCounts struct {
	_          struct{} `cbor:",toarray"`
	Name       string
	Alive      uint32
	Suspect    uint32
	Left       uint32
	AgeSeconds uint32 // since its digest arrived
}

type digestMember struct {
	_     struct{} `cbor:",toarray"`
	Node  federation.Key
	Voter bool
	State State
}

type signedMessage struct {
	_         struct{} `cbor:",toarray"`
	Body      []byte
	Signature []byte
}

// message is a heartbeat, a digest or a roster.
type message interface {
	domain() string // signed with the body, so that one type of message cannot pass for another
	sender() federation.Key
	origin() (region string, seq uint64)
	// validateFields returns an error unless the message is valid on the topic of a region. A digest ignores region,
	// because all regions share its topic.
	validateFields(fed, region string) error
}

func (h *heartbeat) domain() string { return heartbeatDomain }
func (d *digest) domain() string    { return digestDomain }
func (r *roster) domain() string    { return rosterDomain }

func (h *heartbeat) sender() federation.Key { return h.Node }
func (d *digest) sender() federation.Key    { return d.Node }

func (h *heartbeat) origin() (region string, seq uint64) { return h.Region, h.Seq }
func (d *digest) origin() (region string, seq uint64)    { return d.Region, d.Seq }

// encodeAndSign returns the wire form of a message, signed with key. The signature covers a prefix for the message's
// type (its domain), so that one type cannot pass for another.
func encodeAndSign(m message, key crypto.PrivKey) ([]byte, error) {
	b, err := p2p.Marshal(m)
	if err != nil {
		return nil, err
	}

	signature, err := key.Sign(append([]byte(m.domain()), b...))
	if err != nil {
		return nil, fmt.Errorf("sign: %w", err)
	}

	outer, err := p2p.Marshal(signedMessage{Body: b, Signature: signature})
	if err != nil {
		return nil, err
	}
	return append([]byte{wireVersion}, outer...), nil
}

// Verify checks an Ed25519 signature.
type Verify func(public [32]byte, message, signature []byte) bool

// decodeAndVerify decodes a payload into m, verifies its signature, and validates its fields for a federation and a
// region. It returns the sender. The error is errVersion for another wire version, and otherwise wraps errInvalid.
func (v Verify) decodeAndVerify(payload []byte, m message, fed, region string) (peer.ID, error) {
	outer, err := decodeMessage(payload, m)
	if err != nil {
		return "", err
	}

	id := p2p.PeerID(m.sender())
	if !v(m.sender(), append([]byte(m.domain()), outer.Body...), outer.Signature) {
		return "", fmt.Errorf("%w: the signature does not match the node in the message", errInvalid)
	}
	if err := m.validateFields(fed, region); err != nil {
		return "", fmt.Errorf("%w: %w", errInvalid, err)
	}
	return id, nil
}

// decodeMessage decodes a payload into m, and returns its signed envelope. It checks neither the signature nor the
// fields.
func decodeMessage(payload []byte, m message) (outer signedMessage, err error) {
	if len(payload) == 0 {
		return outer, errInvalid
	}
	if payload[0] != wireVersion {
		return outer, errVersion
	}

	if err := p2p.Unmarshal(payload[1:], &outer); err != nil {
		return outer, fmt.Errorf("%w: %w", errInvalid, err)
	}
	if err := p2p.Unmarshal(outer.Body, m); err != nil {
		return outer, fmt.Errorf("%w: %w", errInvalid, err)
	}
	return outer, nil
}

// validateFields checks that a heartbeat is for this federation and region, and that its fields are within their
// limits.
func (h *heartbeat) validateFields(fed, region string) error {
	switch {
	case h.Federation != fed || h.Region != region:
		return errors.New("message is for another region or federation")
	case len(h.Name) > nameBytesMax:
		return fmt.Errorf("the name exceeds the limit of %d bytes", nameBytesMax)
	case len(h.Version) > versionBytesMax:
		return fmt.Errorf("the version exceeds the limit of %d bytes", versionBytesMax)
	case h.interval() < heartbeatIntervalMin || h.interval() > heartbeatIntervalMax:
		return fmt.Errorf("the interval is %v, want %v to %v", h.interval(), heartbeatIntervalMin, heartbeatIntervalMax)
	}
	return nil
}

// validateFields checks that a roster, a leader's liveness summary for its own region, is for this federation and
// region, and that its lists are within their limits.
func (r *roster) validateFields(fed, region string) error {
	switch {
	case r.Region != region:
		return errors.New("message is for another region")
	case len(r.OtherRegions) > federation.RegionsMax:
		return fmt.Errorf("message lists %d regions (limit %d)", len(r.OtherRegions), federation.RegionsMax)
	case slices.ContainsFunc(r.OtherRegions, func(c regionCounts) bool {
		return c.Name == "" || len(c.Name) > nameBytesMax
	}):
		return fmt.Errorf("a region name is empty or longer than %d bytes", nameBytesMax)
	}
	return r.digest.validateFields(fed, region)
}

// validateFields checks that a digest, a leader's liveness summary, is for this federation, and that its list of nodes
// is valid. It may be from any region, because all share one topic.
func (d *digest) validateFields(fed, _ string) error {
	switch {
	case d.Federation != fed || d.Region == "" || len(d.Region) > nameBytesMax:
		return errors.New("message is for another federation, or its region is missing")
	case len(d.Members) > DigestMembersMax:
		return fmt.Errorf("message lists %d nodes (limit %d)", len(d.Members), DigestMembersMax)
	case slices.ContainsFunc(d.Members, func(m digestMember) bool { return m.State > Left }):
		return errors.New("message lists a node with an unknown state")
	}
	return nil
}

const clockDifferenceMax = 2 * time.Minute

// isFresh reports whether a sequence number, which is the sender's clock, is within clockDifferenceMax of now. That
// keeps an old message from being replayed.
func isFresh(seq uint64, now time.Time) bool {
	return time.UnixMilli(int64(min(seq, 1<<50))).Sub(now).Abs() <= clockDifferenceMax
}
