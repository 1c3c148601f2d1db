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
// a federation document or its digest. They show that in their request, and are then *introduced*.

const (
	knownMax         = 8    // values in one request
	introducedMax    = 4096 // peers that a node remembers as introduced
	documentCacheTTL = time.Second
)

// Known lists what a caller knows about a federation: digests of its documents, or log keys of its regions. A node
// that recognizes one of them tells the caller its document and its voters.
type Known [][32]byte

// KnownFrom returns what the holder of a document knows. The node that it asks may have an earlier version, so the
// result also has the digest of the previous one, and a region's log key. d may be nil.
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

// Tag shows that a peer knows a value. It does not reveal the value, and is of no use to another peer.
type Tag [32]byte

// TagOf returns the tag with which a peer shows that it knows a value.
func TagOf(id peer.ID, value [32]byte) Tag {
	return sha256.Sum256(slices.Concat([]byte("bizra-known-v1:"), value[:], []byte(id)))
}

func (k Known) tags(self peer.ID) (tags []Tag) {
	for _, value := range k[:min(len(k), knownMax)] {
		tags = append(tags, TagOf(self, value))
	}
	return tags
}

// tryIntroduce reports whether a peer without a role is introduced, by these tags or by earlier ones.
func (j *joinServer) tryIntroduce(caller peer.ID, tags []Tag, document *federation.Document) bool {
	if j.access.introduced.Contains(caller) {
		return true
	}
	if !isBootstrapLogin(caller, document, j.access.Region()) && !j.recognizesAnyTag(caller, tags, document) {
		return false
	}

	j.access.introduced.Add(caller, struct{}{})
	return true
}

// isBootstrapLogin reports whether the document lists a peer as a login of a region. Such a login has bootstrapped the
// region, and asks for the document before the ledger has an entry.
func isBootstrapLogin(id peer.ID, document *federation.Document, region string) bool {
	own, listed := document.Region(region)
	return listed && slices.ContainsFunc(own.Logins, func(l federation.Login) bool { return PeerID(l.Key) == id })
}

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

// documentCache keeps the result of [PeerManagerConfig.Documents], so that wrong tags cause few reads of the ledger.
type documentCache struct {
	read func() Known // may be nil

	mu      sync.Mutex
	digests Known
	readAt  time.Time
}

func (c *documentCache) currentDigests() Known {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.read != nil && time.Since(c.readAt) >= documentCacheTTL {
		c.digests = c.read()
		c.readAt = time.Now()
	}
	return c.digests
}
