// Package discover locates a region's current voters without reading its ledger. Clients use a [Finder], and nodes use
// a [VoterTracker].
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

// change is a ledger entry that changed the voters, the federation document, or both.
type change struct {
	// Proofs can be several, because operators may approve a document in separate proofs.
	Proofs   [][]byte `cbor:"1,keyasint,omitempty" json:"proofs,omitempty"`
	Document []byte   `cbor:"2,keyasint,omitempty" json:"document,omitempty"` // the one that became active
	// Decision is a [federation.Decision] in CBOR, if the regions have chosen the document.
	Decision []byte `cbor:"3,keyasint,omitempty" json:"decision,omitempty"`
}

// id identifies a change of the voters or the federation document, for deduplication. A document has the same ID
// whichever operator proofs come with it.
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

// digest returns the hash by which a region's signed list of changes (its head) names this one. It covers all parts, so
// that nobody can attach other operator proofs to a listed federation document.
func (c change) digest() [32]byte {
	var parts []byte
	for _, part := range append([][]byte{c.Document, c.Decision}, c.Proofs...) {
		sum := sha256.Sum256(part)
		parts = append(parts, sum[:]...)
	}
	return sha256.Sum256(parts)
}

// Pin is what an invitation states about a region, and so what an invitee can trust.
type Pin struct {
	Document [32]byte // digest of a federation document; its successors count too
	History  [32]byte // digest of the removals with which the history must begin; zero for none
}

// history holds the verified changes of a region, and the voters and documents that result from them. It only grows: a
// region that is restored from a backup loses entries, but a client must not forget which voters the operators have
// removed.
type history struct {
	region         string
	trustedDigest  [32]byte   // of the trusted document
	earlierDigests [][32]byte // of its known predecessors, for a region that has not adopted it yet
	pinnedRemovals [32]byte   // Pin.History; zeroed once removalsDigest has had that value
	changes        []change
	size           int // of changes, in bytes

	seen             map[[32]byte]bool       // the ids and the digests of changes
	reachesTrusted   bool                    // the documents lead to the trusted one or a known predecessor
	document         *federation.Document    // the latest; nil before the first
	signedDocument   *federation.Document    // the trusted one, or a later one signed by the region's operators
	logKeys          []federation.Key        // of the trusted document and the later ones, oldest first
	rejectedKeyIndex int                     // in logKeys, of the last document that the light client rejects, or 0
	voters           map[federation.Key]bool // true for a current voter, false for a removed one
	removalsDigest   [32]byte                // hash chain of the proofs that removed voters
	recoveredAt      time.Time               // when the region was last recovered
}

// newPinnedHistory returns an empty voter history that trusts only the digests in an invitation's pin: that of a
// federation document, and that of the removals of voters so far.
func newPinnedHistory(pin Pin, region string) *history {
	return &history{
		region:         region,
		trustedDigest:  pin.Document,
		pinnedRemovals: pin.History,
		seen:           map[[32]byte]bool{},
		voters:         map[federation.Key]bool{},
	}
}

// newHistory returns a region's voter history that starts from a trusted federation document.
func newHistory(trusted *federation.Document, region string) *history {
	h := newPinnedHistory(Pin{Document: trusted.Digest()}, region)
	h.signedDocument = trusted
	if r, ok := trusted.Region(region); ok {
		h.logKeys = []federation.Key{r.LogKey}
	}

	// Version 1 has no predecessors, so the initial voters that it lists count at once. A later version needs the
	// changes that lead to it.
	if trusted.Version == 1 {
		h.applyChange(change{Document: trusted.Canonical()})
	}
	return h
}

// withChanges returns a copy of h with further changes of the voters or the federation document applied. It skips those
// that are duplicates or fail verification.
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

// introduction returns the values with which a client proves that it knows the federation, so that a node responds even
// if it does not know the client's key. They are digests of federation documents, and the region's public key.
func (h *history) introduction() p2p.Known {
	known := append(p2p.Known{h.trustedDigest}, p2p.KnownFrom(h.signedDocument, h.region)...)

	// A region that was restored from a backup may have lost the later documents, but never the one with which its
	// ledger begins.
	if len(h.changes) > 0 {
		known = append(known, h.changes[0].id())
	}
	return known
}

// isVoter reports whether a node is a current voter. It returns false for all nodes until the history has reached the
// federation document that the client trusts, and contains the removals of voters that its invitation requires.
// pinnedRemovals is zero from then on.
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

// firstUnseen returns the position of the first change that this history lacks in peerHead, a peer's list of the
// digests of its changes, or peerHead.len() if it has all of them.
func (h *history) firstUnseen(peerHead *head) (position int) {
	for position < peerHead.len() && h.seen[peerHead.digestAt(position)] {
		position++
	}
	return position
}

// acceptsLogKey reports whether key may sign the list of changes that extends this voter history to next. logKeys holds
// the region's signing key from each federation document, starting with the trusted one.
//
// Normally, key must be that of this history's latest document. A later key is not enough, because the operators alone
// can sign a document that introduces one. It is accepted only if isVouchedFor is set, which means that the sender is a
// known voter, or that the user has named it. A key from before the trusted document is never accepted. For other
// senders with a later key, see [history.leadsToLogKey].
func (h *history) acceptsLogKey(key federation.Key, next *history, isVouchedFor bool) bool {
	if isVouchedFor {
		return slices.Contains(next.logKeys, key)
	}

	// A client with only an invitation has no key yet, because the trusted document itself arrives among the changes.
	current := max(len(h.logKeys)-1, 0)
	return current < len(next.logKeys) && next.logKeys[current] == key
}

// leadsToLogKey reports whether key is the region's signing key in the latest federation document of next, and every
// document that next adds to this history is a valid successor of the one before it. In a federation, that proves that
// a quorum of the regions has chosen the key. A single region's operators choose it alone, so the caller must accept it
// only from a sender at a known address.
func (h *history) leadsToLogKey(key federation.Key, next *history) bool {
	current := max(len(h.logKeys)-1, 0)
	latest := len(next.logKeys) - 1
	return latest > current && next.logKeys[latest] == key && next.rejectedKeyIndex <= current
}

// applyChange verifies a change of the voters, the federation document or both, and appends it to the history. It
// silently skips a change that is already known, has a proof (a signed operator command) that is invalid, or is not
// authorized.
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

	// Check this before adopting a document, so that it is the operators from before the change who must have signed.
	changesVoters := len(proofs) == 1 && h.isSignedByOperators(proofs)
	if len(next.Document) > 0 && !h.adoptDocument(next, proofs) {
		return
	}
	if len(next.Document) == 0 && !changesVoters {
		return
	}
	if changesVoters {
		h.applyVoterProof(proofs[0])
	}

	// The ID detects duplicates, and the digest is how a peer lists the change.
	h.seen[next.id()] = true
	h.seen[next.digest()] = true
	h.changes = append(h.changes, next)
	h.size += next.size()
}

// adoptDocument makes the federation document in a change the latest one, and records the region's signing key (log
// key) in it. proofs are the signed operator commands that came with it. It reports whether the document was accepted.
//
// The documents before a known one, which the client already trusts, must lead to it by their digests. A later one
// needs the operators' signatures if it changes the region's operators. It need not be the direct successor of the
// latest one, which a region that was restored from a backup may have lost.
func (h *history) adoptDocument(offered change, proofs []*pci.Envelope) bool {
	next, err := federation.Parse(offered.Document)
	if err != nil || !next.HasCanonicalForm(offered.Document) {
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
		// The first document lists the bootstrap voters. They don't count until the chain reaches a known document.
		h.resetToBootstrapVoters(nextRegion)
	case (isKnown || !h.reachesTrusted) && next.Previous == h.document.Digest():
		// Up to a known document, the chain of digests takes the place of signatures.
		if h.startsNewLedger(nextRegion, proofs) {
			h.resetToBootstrapVoters(nextRegion)
		}
	case !h.reachesTrusted: // the chain is broken
		return false
	case h.isSignedByOperators(slices.DeleteFunc(slices.Clone(proofs), isForOtherDocument)):
		h.signedDocument = next
	case !h.keepsOperators(next) || h.size > historyBytesMax:
		// The other regions can adopt a document without this region's operators, but it must not replace them.
		return false
	}

	// A document that is not a valid successor still counts, but it cannot prove a new log key; see leadsToLogKey.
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

// isSuccessor reports whether the federation document in a change validly follows the latest one, by the rules of the
// light client, [certificate.Client]. The evidence is the regions' joint decision or, if there is none, an operator's
// proof.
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

// resetToBootstrapVoters makes the initial voters that a federation document lists for a region its only voters, and
// forgets all removals.
func (h *history) resetToBootstrapVoters(r *federation.Region) {
	clear(h.voters)
	for _, v := range r.Voters {
		h.voters[v.NodeKey] = true
	}
}

// startsNewLedger reports whether the next federation document, which contains newRegion, replaces the region with an
// empty one of the same name. That is so if the region's generation, which changes when it is replaced or recovered,
// differs, it keeps no entries of its old ledger, and proofs is not a disaster recovery that its operators have signed.
func (h *history) startsNewLedger(newRegion *federation.Region, proofs []*pci.Envelope) bool {
	oldRegion, _ := h.document.Region(h.region)
	isRecovery := len(proofs) == 1 && proofs[0].Payload.Action == action.RegionRecover && h.isSignedByOperators(proofs)
	return newRegion.Generation != oldRegion.Generation && newRegion.Keeps.Entries == 0 && !isRecovery
}

// keepsOperators reports whether next is a later version of the latest federation document, and leaves the region's
// operators, the number that must sign and the recovery key unchanged. The other regions can adopt such a document
// without those operators.
func (h *history) keepsOperators(next *federation.Document) bool {
	oldRegion, _ := h.document.Region(h.region)
	newRegion, _ := next.Region(h.region)
	isLater := next.Name == h.document.Name && next.Version > h.document.Version
	sameKeys := slices.Equal(oldRegion.Operators, newRegion.Operators) && oldRegion.RecoveryKey == newRegion.RecoveryKey
	return isLater && sameKeys && oldRegion.OperatorsNeeded == newRegion.OperatorsNeeded
}

// isSignedByOperators reports whether proofs, which are signed commands, are together signed or cosigned by enough of
// the region's operators in the latest federation document, or by the region's recovery key, which is enough alone.
// Proofs for other regions are ignored. The caller must have verified each proof's own signature.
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
			for _, k := range append(h.document.ValidCosigners(h.region, p.Payload.Action, data, cosigners), sender) {
				operators[k] = true
			}
		}
	}

	return int64(len(operators)) >= max(r.OperatorsNeeded, 1)
}

// applyVoterProof updates the voters according to an authorized operator command that adds, removes or replaces a
// voter, or that recovers the region from a disaster with a single surviving voter. It ignores other actions. In
// h.voters, false marks a removed voter.
func (h *history) applyVoterProof(p *pci.Envelope) {
	keyField := func(name string) federation.Key {
		k, _ := federation.ParseKey(p.Payload.Data.At(name).String()) // no node has the zero key
		return k
	}
	signedAt := time.UnixMicro(p.TimestampMicros())
	op := p.Payload.Data.At("op").String()
	switch {
	case signedAt.Before(h.recoveredAt.Add(-clockSkew)): // signed before the last recovery, which has lost it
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
		fallthrough // to add the replacement
	case op == action.VoterAdd:
		if _, known := h.voters[keyField("node")]; !known { // a removed voter never returns
			h.voters[keyField("node")] = true
		}
	}
}

// recordRemoval extends the hash chain of the operator commands that removed voters. An invitation contains the chain's
// digest at the time it was issued. Once the chain reaches that digest, no earlier removal can have been withheld, and
// the requirement is cleared.
func (h *history) recordRemoval(p *pci.Envelope) {
	digest := p.Digest()
	h.removalsDigest = sha256.Sum256(slices.Concat(h.removalsDigest[:], digest[:]))
	if h.removalsDigest == h.pinnedRemovals {
		h.pinnedRemovals = [32]byte{}
	}
}
