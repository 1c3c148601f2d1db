package attester

import (
	"cmp"
	"sync"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// CertificateCache holds the latest certificate of each region, and the regions with evidence against them. It is safe
// for concurrent use.
type CertificateCache struct {
	mu           sync.Mutex
	latest       map[string]cachedCertificate // by region
	gossipedSize map[string]int64             // by region: size of the latest certificate from gossip
	evidence     map[string]bool
}

type cachedCertificate struct {
	attest.NewCertificate
	document int64 // version of the federation document that the certificate names
}

// NewCertificateCache returns an empty cache.
func NewCertificateCache() *CertificateCache {
	return &CertificateCache{
		latest:       map[string]cachedCertificate{},
		gossipedSize: map[string]int64{},
		evidence:     map[string]bool{},
	}
}

// Add stores a verified certificate if it is newer than the cached one of its region, and reports whether it was.
func (c *CertificateCache) Add(cert attest.NewCertificate) bool {
	document := checkpoint.DocumentVersion(cert.Note)

	c.mu.Lock()
	defer c.mu.Unlock()

	previous, known := c.latest[cert.Origin]

	// Compare the versions of the federation document before the sizes. A node that had missed a new version may have
	// accepted a certificate of any size, signed with keys that were already retired and may have leaked.
	order := cmp.Or(cmp.Compare(document, previous.document), cmp.Compare(cert.Size, previous.Size))
	if known && order <= 0 {
		return false
	}

	c.latest[cert.Origin] = cachedCertificate{cert, document}
	return true
}

// Latest returns the latest known certificate of a region. Its size is 0 if there is none.
func (c *CertificateCache) Latest(region string) attest.NewCertificate {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest[region].NewCertificate
}

// Size returns the number of entries that the latest known certificate of a region covers.
func (c *CertificateCache) Size(region string) int64 { return c.Latest(region).Size }

// Checkpoint returns the checkpoint in the latest known certificate of a region, or nil.
func (c *CertificateCache) Checkpoint(region string) *checkpoint.Checkpoint {
	latest, _ := checkpoint.ParseUnverified(c.Latest(region).Note) // it was verified when it was received
	return latest
}

// Forget removes what the cache knows about a region whose ledger has ended, because the region has left the federation
// or has restarted its ledger with new keys.
func (c *CertificateCache) Forget(origin string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.latest, origin)
	delete(c.gossipedSize, origin)
	delete(c.evidence, origin)
}

// AddEvidence records that there is evidence that a region has equivocated.
func (c *CertificateCache) AddEvidence(origin string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.evidence[origin] = true
}

// Status returns the attestation status of a node that runs no [Driver], such as a read replica: how much of each other
// region's ledger is certified, and whether there is evidence that it has equivocated. own is the node's region, which
// is listed only if there is such evidence.
func (c *CertificateCache) Status(doc *federation.Document, own string) attest.MachineStatus {
	st := attest.MachineStatus{CosignaturesNeeded: federation.Quorum(len(doc.Regions)) - 1}
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, r := range doc.Regions {
		if hasEvidence := c.evidence[r.Name]; r.Name != own || hasEvidence {
			st.Regions = append(st.Regions, attest.RegionStatus{
				Region:    r.Name,
				Certified: c.latest[r.Name].Size,
				Evidence:  hasEvidence,
			})
		}
	}

	return st
}
