// Package discover locates a region's current voters without reading its ledger. Clients use a [Finder], and nodes use
// a [Keeper].
//
// Both start from a trusted federation document and read the region's history: the operator proofs that changed the
// voters or the document. A history is accepted only if a voter serves it and the region's log key has signed its head.
// The log key alone therefore cannot forge a voter, and an operator key can do so only where the light client allows it
// to replace the log key. Addresses and their embedded IDs are only hints; each peer must prove its own key. Removals
// are permanent once learned, but can be learned only from a voter that knows about them.
package discover

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// clockSkew is how much the timestamps of two proofs may contradict their order in the ledger.
const clockSkew = 5 * time.Minute

// change is an entry of the ledger that changed the voters, the document, or both.
type change struct {
	// Operators may approve a document in separate proofs.
	Proofs   [][]byte `cbor:"1,keyasint,omitempty" json:"proofs,omitempty"`
	Document []byte   `cbor:"2,keyasint,omitempty" json:"document,omitempty"` // that came in force
	// Decision is a [federation.Decision] in CBOR, if the regions have chosen the document.
	Decision []byte `cbor:"3,keyasint,omitempty" json:"decision,omitempty"`
}

// id identifies a change. A document counts once, whichever proofs come with it.
func (c change) id() [32]byte {
	if len(c.Document) > 0 {
		return federation.DigestOf(c.Document)
	}
	return sha256.Sum256(slices.Concat(c.Proofs...))
}

func (c change) size() int {
	n := len(c.Document) + len(c.Decision)
	for _, p := range c.Proofs {
		n += len(p)
	}
	return n
}

// digest covers all bytes of a change, so that nobody can attach other proofs to a document that a head names.
func (c change) digest() [32]byte {
	var parts []byte
	for _, part := range append([][]byte{c.Document, c.Decision}, c.Proofs...) {
		sum := sha256.Sum256(part)
		parts = append(parts, sum[:]...)
	}
	return sha256.Sum256(parts)
}

// Pin is what an invitation says about a region.
type Pin struct {
	Document [32]byte // digest of a federation document; its successors count too
	History  [32]byte // digest of the removals with which the history must begin; zero for none
}

// history has the changes that were verified, and their result. It only grows: a restored region has lost entries, and
// a client must not forget with it whom the operators have removed.
type history struct {
	region         string
	trustedDigest  [32]byte   // digest of the trusted document
	earlierDigests [][32]byte // digests of its known predecessors, for a region that has not adopted it yet
	pinnedRemovals [32]byte   // Pin.History, until removals has had that value
	changes        []change
	size           int // of changes, in bytes

	seen             map[[32]byte]bool       // the ids and the digests of changes
	reachesTrusted   bool                    // the documents have led to a known one
	document         *federation.Document    // the newest; nil before the first
	signedDocument   *federation.Document    // the trusted one, or a later one that the region's operators have signed
	logKeys          []federation.Key        // of the trusted document and the later ones, oldest first
	rejectedKeyIndex int                     // index in logKeys of the latest document that the light client refuses, or 0
	voters           map[federation.Key]bool // false for a removed voter
	removalsDigest   [32]byte                // hash chain of the proofs that removed voters
	recoveredAt      time.Time               // when the region was last recovered
}

func newPinnedHistory(pin Pin, region string) *history {
	return &history{
		region:         region,
		trustedDigest:  pin.Document,
		pinnedRemovals: pin.History,
		seen:           map[[32]byte]bool{},
		voters:         map[federation.Key]bool{},
	}
}

func newHistory(trusted *federation.Document, region string) *history {
	h := newPinnedHistory(Pin{Document: trusted.Digest()}, region)
	h.signedDocument = trusted
	if r, ok := trusted.Region(region); ok {
		h.logKeys = []federation.Key{r.LogKey}
	}
	if trusted.Version == 1 {
		h.applyChange(change{Document: trusted.Canonical()})
	}
	return h
}

// withChanges returns a copy that also has those of the changes that are new, and that the operators have signed.
func (h *history) withChanges(changes []change) *history {
	next := *h
	next.changes = slices.Clone(h.changes)
	next.logKeys = slices.Clone(h.logKeys)
	next.seen = maps.Clone(h.seen)
	next.voters = maps.Clone(h.voters)
	for _, c := range changes {
		next.applyChange(c)
	}
	return &next
}

// introduction returns what introduces the holder of this history to a node.
func (h *history) introduction() p2p.Known {
	known := append(p2p.Known{h.trustedDigest}, p2p.KnownFrom(h.signedDocument, h.region)...)

	// A restored region may have lost the later documents, but never the one with which its ledger begins.
	if len(h.changes) > 0 {
		known = append(known, h.changes[0].id())
	}
	return known
}

// isVoter reports whether a node votes. Nothing counts before the changes have led to what is trusted.
func (h *history) isVoter(node federation.Key) bool {
	return h.reachesTrusted && h.pinnedRemovals == [32]byte{} && h.voters[node]
}

// isRemoved reports whether the operators have removed a node from the voters.
func (h *history) isRemoved(id peer.ID) bool {
	key, err := p2p.NodeKey(id)
	isVoter, known := h.voters[key]
	return err == nil && known && !isVoter
}

func (h *history) voterCount() (count int) {
	for _, isVoter := range h.voters {
		if isVoter {
			count++
		}
	}
	return count
}

// firstUnseen returns the position of the first change of a head that is new, or else their number.
func (h *history) firstUnseen(peerHead *head) (position int) {
	for position < peerHead.len() && h.seen[peerHead.digestAt(position)] {
		position++
	}
	return position
}

// acceptsKey reports whether a head that is signed with a key may extend this history to next.
//
// The operators alone can sign a document with a new log key. So that key counts only if the sender is vouched for in
// another way: it is known to vote, or the user has named it. A key from before the trusted document never counts.
// For other senders, see [history.leadsToKey].
func (h *history) acceptsKey(key federation.Key, next *history, isVouchedFor bool) bool {
	if isVouchedFor {
		return slices.Contains(next.logKeys, key)
	}

	// With only a pin, the trusted document itself arrives among the changes.
	current := max(len(h.logKeys)-1, 0)
	return current < len(next.logKeys) && next.logKeys[current] == key
}

// leadsToKey reports whether a key is the latest log key of next, and the light client accepts every document since
// this history's. In a federation, a quorum of the regions has then chosen the key. A single region's operators choose
// it alone, so the caller must believe only a sender at an address that it knows.
func (h *history) leadsToKey(key federation.Key, next *history) bool {
	current := max(len(h.logKeys)-1, 0)
	latest := len(next.logKeys) - 1
	return latest > current && next.logKeys[latest] == key && next.rejectedKeyIndex <= current
}

func (h *history) applyChange(next change) {
	if h.seen[next.id()] {
		return
	}

	var proofs []*pci.Envelope
	for _, encoded := range next.Proofs {
		p, err := pci.Decode(encoded)
		if err != nil || p.Verify() != nil {
			return
		}
		proofs = append(proofs, p)
	}

	changesVoters := len(proofs) == 1 && h.isSignedByOperators(proofs) // by the operators before the change
	if len(next.Document) > 0 && !h.adoptDocument(next, proofs) {
		return
	}
	if len(next.Document) == 0 && !changesVoters {
		return
	}
	if changesVoters {
		h.applyVoterProof(proofs[0])
	}

	h.seen[next.id()] = true
	h.seen[next.digest()] = true
	h.changes = append(h.changes, next)
	h.size += next.size()
}

// adoptDocument makes a document the newest, if it is valid. The documents before a known one must lead to it by their
// digests. A later one that changes the region's operators needs their signatures. It need not follow the newest, which
// a restored region may have lost.
func (h *history) adoptDocument(offered change, proofs []*pci.Envelope) bool {
	next, err := federation.Parse(offered.Document)
	if err != nil || !next.Is(offered.Document) {
		return false
	}

	nextRegion, ok := next.Region(h.region)
	if !ok {
		return false
	}

	digest := next.Digest()
	isForOtherDocument := func(p *pci.Envelope) bool {
		return p.Payload.Data.At("digest").String() != fmt.Sprintf("%x", digest)
	}
	isKnown := digest == h.trustedDigest || slices.Contains(h.earlierDigests, digest)
	switch {
	case h.document == nil:
		h.resetToBootstrapVoters(nextRegion)
	case (isKnown || !h.reachesTrusted) && next.Previous == h.document.Digest():
		if h.startsNewLedger(nextRegion, proofs) {
			h.resetToBootstrapVoters(nextRegion)
		}
	case !h.reachesTrusted:
		return false
	case h.isSignedByOperators(slices.DeleteFunc(slices.Clone(proofs), isForOtherDocument)):
		h.signedDocument = next
	case !h.keepsOperators(next) || h.size > historyBytesMax:
		return false
	}

	if h.seen[h.trustedDigest] && !h.isSuccessor(offered, proofs) {
		h.rejectedKeyIndex = len(h.logKeys)
	}

	h.document = next
	h.reachesTrusted = h.reachesTrusted || isKnown
	if digest == h.trustedDigest {
		h.signedDocument = next
	}
	if digest == h.trustedDigest || h.seen[h.trustedDigest] {
		h.logKeys = append(h.logKeys, nextRegion.LogKey)
	}
	return true
}

// isSuccessor reports whether the light client accepts the document of a change after the newest one.
func (h *history) isSuccessor(c change, proofs []*pci.Envelope) bool {
	adoption := &entry.Adoption{Document: c.Document}
	if len(c.Decision) > 0 {
		adoption.Decision = &federation.Decision{}
		if p2p.Unmarshal(c.Decision, adoption.Decision) != nil {
			return false
		}
	} else if len(proofs) > 0 {
		adoption.Proof = proofs[len(proofs)-1] // earlier ones are approvals
	}

	return certificate.NewClient(h.document).Adopt(adoption) == nil
}

// resetToBootstrapVoters makes the bootstrap voters of a region its only voters.
func (h *history) resetToBootstrapVoters(r *federation.Region) {
	clear(h.voters)
	for _, v := range r.Voters {
		h.voters[v.NodeKey] = true
	}
}

// startsNewLedger reports whether the next document replaces the region by another one of the same name.
func (h *history) startsNewLedger(newRegion *federation.Region, proofs []*pci.Envelope) bool {
	oldRegion, _ := h.document.Region(h.region)
	isRecovery := len(proofs) == 1 && proofs[0].Payload.Action == action.RegionRecover && h.isSignedByOperators(proofs)
	return newRegion.Generation != oldRegion.Generation && newRegion.Keeps.Entries == 0 && !isRecovery
}

// keepsOperators reports whether a document is a later one with the same operators for the region. The other regions
// can choose such a document without them.
func (h *history) keepsOperators(next *federation.Document) bool {
	oldRegion, _ := h.document.Region(h.region)
	newRegion, _ := next.Region(h.region)
	isLater := next.Name == h.document.Name && next.Version > h.document.Version
	sameKeys := slices.Equal(oldRegion.Operators, newRegion.Operators) && oldRegion.RecoveryKey == newRegion.RecoveryKey
	return isLater && sameKeys && oldRegion.OperatorsNeeded == newRegion.OperatorsNeeded
}

// isSignedByOperators reports whether the proofs together have the signatures of enough operators, or that of the
// recovery key.
func (h *history) isSignedByOperators(proofs []*pci.Envelope) bool {
	if h.document == nil {
		return false
	}

	r, _ := h.document.Region(h.region)
	operators := map[federation.Key]bool{}
	for _, p := range proofs {
		sender := federation.Key(p.Sender.PublicKey)
		data := p.Payload.Data
		if data.At("region").String() != h.region {
			continue
		}
		if r.IsRecoveryKey(sender) {
			return true
		}
		if r.IsOperator(sender) {
			cosigners := federation.ReadCosigners(pci.ReadObject(data))
			for _, k := range append(h.document.Cosigned(h.region, p.Payload.Action, data, cosigners), sender) {
				operators[k] = true
			}
		}
	}

	return int64(len(operators)) >= max(r.OperatorsNeeded, 1)
}

func (h *history) applyVoterProof(p *pci.Envelope) {
	keyField := func(name string) federation.Key {
		k, _ := federation.ParseKey(p.Payload.Data.At(name).String()) // no node has the zero key
		return k
	}
	signedAt := time.UnixMicro(p.TimestampMicros())
	op := p.Payload.Data.At("op").String()
	switch {
	case signedAt.Before(h.recoveredAt.Add(-clockSkew)): // the region has lost this entry
	case p.Payload.Action == action.RegionRecover:
		for node := range h.voters {
			h.voters[node] = false
		}
		h.voters[keyField("survivor")] = true
		h.recoveredAt = signedAt
		h.recordRemoval(p)
	case p.Payload.Action != action.RegionVoter:
	case op == action.VoterRemove:
		h.voters[keyField("node")] = false
		h.recordRemoval(p)
	case op == action.VoterReplace:
		h.voters[keyField("replaces")] = false
		h.recordRemoval(p)
		fallthrough
	case op == action.VoterAdd:
		if _, known := h.voters[keyField("node")]; !known { // a removed voter never returns
			h.voters[keyField("node")] = true
		}
	}
}

func (h *history) recordRemoval(p *pci.Envelope) {
	digest := p.Digest()
	h.removalsDigest = sha256.Sum256(slices.Concat(h.removalsDigest[:], digest[:]))
	if h.removalsDigest == h.pinnedRemovals {
		h.pinnedRemovals = [32]byte{}
	}
}
