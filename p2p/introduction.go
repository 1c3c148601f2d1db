package p2p

import (
	"crypto/sha256"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/protocol/federation"
)

// A peer that has only a node's address learns nothing about its federation. But some peers without a role need the
// document and the voters: an invitee, a client whose lease has lapsed, a new voter of another region. All of them have
// a federation document or its digest. They prove that in their request, and are then *introduced*. See
// "Unauthenticated peers" in docs/spec/network.md.

const (
	knownMax         = 8    // values in one request
	introducedMax    = 4096 // peers that a node remembers as introduced
	documentCacheTTL = time.Second
)

// Known lists the values with which a caller can introduce itself: digests of federation documents, or log keys of
// regions. A node that recognizes one of them sends the caller its document and its voters.
type Known [][32]byte

// KnownFrom returns the values with which the holder of a federation document introduces itself: by proving that it
// knows one, it may query a node that does not know its key. That node may have an earlier version, so besides the
// document's digest, they include the previous one's, and the region's public signing key (its log key). d may be nil.
func KnownFrom(d *federation.Document, region string) Known {
	if d == nil {
		return nil
	}

	known := Known{d.Digest()}
	if d.Version > 1 {
		known = append(known, d.Previous)
	}
	if r, listed := d.Region(region); listed {
		known = append(known, r.LogKey)
	}
	return known
}

// Tag proves that a peer knows a value, without revealing it. It is bound to the peer's ID, so no other peer can reuse
// it.
type Tag [32]byte

// TagOf returns the tag with which a peer proves that it knows a value.
func TagOf(id peer.ID, value [32]byte) Tag {
	return sha256.Sum256(slices.Concat([]byte("bizra-known-v1:"), value[:], []byte(id)))
}

// tags returns the tags with which peer self proves that it knows the values, at most knownMax.
func (k Known) tags(self peer.ID) (tags []Tag) {
	for _, value := range k[:min(len(k), knownMax)] {
		tags = append(tags, TagOf(self, value))
	}
	return tags
}

// tryIntroduce reports whether a peer without a role, such as an invitee, may read the federation document and the
// voters. That is so if one of its tags, which are hashes of a value and its own ID, proves that it already knows this
// federation, or if the document lists its key as an operator's login. The result is remembered, so later requests need
// no tags.
func (j *joinServer) tryIntroduce(caller peer.ID, tags []Tag, document *federation.Document) bool {
	if j.access.introducedPeers.Contains(caller) {
		return true
	}
	if !isBootstrapLogin(caller, document, j.access.Region()) && !j.recognizesAnyTag(caller, tags, document) {
		return false
	}

	j.access.introducedPeers.Add(caller, struct{}{})
	return true
}

// isBootstrapLogin reports whether the federation document lists a peer's key as a login (a person's key) of a region.
// That person has bootstrapped the region, and requests the document before the ledger has any entry.
func isBootstrapLogin(id peer.ID, document *federation.Document, region string) bool {
	own, listed := document.Region(region)
	return listed && slices.ContainsFunc(own.Logins, func(l federation.Login) bool { return PeerID(l.Key) == id })
}

// recognizesAnyTag reports whether the caller proves that it already knows this federation. Each tag is a hash of the
// caller's ID and a value. The value must be the digest of the current or an earlier federation document, or any
// region's public signing key (its log key).
func (j *joinServer) recognizesAnyTag(caller peer.ID, tags []Tag, document *federation.Document) bool {
	if len(tags) == 0 || len(tags) > knownMax {
		return false
	}

	values := slices.Concat(KnownFrom(document, ""), j.documents.currentDigests())
	for i := range document.Regions {
		values = append(values, document.Regions[i].LogKey)
	}
	return slices.ContainsFunc(values, func(value [32]byte) bool { return slices.Contains(tags, TagOf(caller, value)) })
}

// documentCache caches the result of [PeerManagerConfig.Documents], so that requests with wrong tags cause few ledger
// reads.
type documentCache struct {
	read func() Known // may be nil

	mu      sync.Mutex
	digests Known
	readAt  time.Time
}

// currentDigests returns the digests of the federation documents in the ledger. It reads them at most once per
// documentCacheTTL, because any unauthorized peer can trigger a call.
func (c *documentCache) currentDigests() Known {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.read != nil && time.Since(c.readAt) >= documentCacheTTL {
		c.digests = c.read()
		c.readAt = time.Now()
	}
	return c.digests
}
