package invariant

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sim/internal/world"
)

// contradiction checks that no two certificates of a region contradict each other. If they have the same size, their
// checkpoints must be equal. Otherwise the shorter one must cover a prefix of the ledger under the longer one.
type contradiction struct {
	Tally
	mu        sync.Mutex                        // guards the fields below
	certified byRegion[Certificate]             // by region and size
	latestAt  time.Duration                     // when a node first learned of the latest one
	doubled   map[string]int                    // by region: certificates that contradict another one of the same size
	verified  map[string]*checkpoint.Checkpoint // by note, because every node reports the same ones
}

// Certificate is a certificate that a node has reported.
type Certificate struct {
	Note []byte // with its signatures
	body []byte
	root merkle.Hash
}

// checkCertificate checks a certificate that a node reports.
func (c *contradiction) checkCertificate(reporter *world.Node, cert attest.NewCertificate) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// Nearly every node reports the very bytes that the first one did.
	if first, ok := c.certified[cert.Origin][cert.Size]; ok && bytes.Equal(first.Note, cert.Note) {
		c.checks.Add(1)
		return
	}

	cp := c.verified[string(cert.Note)]
	if cp == nil {
		var err error
		if cp, _, err = certificate.Verify(cert.Note, c.auditor.world.DocumentOf(cert.Note)); err != nil {
			c.Violatedf("%s accepted an invalid certificate of %s: %w", reporter.Name(), cert.Origin, err)
			return
		}
		c.verified[string(cert.Note)] = cp
	}
	if cp.Region() != cert.Origin || cp.Size != cert.Size {
		c.Violatedf("%s accepted a certificate for %s at %d entries that covers a different checkpoint",
			reporter.Name(), cert.Origin, cert.Size)
		return
	}
	c.checks.Add(1)
	body := cp.Body()
	first, known := c.certified[cert.Origin][cp.Size]
	if !known {
		c.latestAt = c.auditor.Age()
		c.auditor.Note("%s received a certificate of %s with %d entries", reporter.Name(), cert.Origin, cp.Size)
		c.certified.put(cert.Origin, cp.Size, Certificate{cert.Note, body, cp.Root})
		return
	}
	if !bytes.Equal(first.body, body) {
		c.doubled[cert.Origin]++
		c.Violatedf("two certificates for %s with %d entries contradict each other: %q and %q",
			cert.Origin, cp.Size, first.body, body)
	}
}

// audit compares the certificates of each region with each other, where nodes prune the hashes that would show a fork.
func (c *contradiction) audit() error {
	if !c.auditor.world.Config.Prunes {
		return nil
	}
	c.auditor.RecordRoots(c.auditor.world.All())

	c.mu.Lock()
	defer c.mu.Unlock()

	for region, bySize := range c.certified {
		// A root that the tree lacks is skipped here. The auditor's replica must reproduce it.
		var shorter Prefix
		for _, size := range slices.Sorted(maps.Keys(bySize)) {
			longer := Prefix{size, bySize[size].root}
			if shorter.Size > 0 && c.auditor.roots.Relate(shorter, longer) == Forked {
				c.Violatedf("two certificates for %s contradict each other: %v, and %v", region, shorter, longer)
			}
			shorter = longer
		}
	}
	return nil
}

// checkPrefixes compares all certificates of a region up to a size with a certified ledger of that size or more.
func (c *contradiction) checkPrefixes(region string, size int64, root func(size int64) (merkle.Hash, error)) error {
	c.mu.Lock()
	list := maps.Clone(c.certified[region])
	c.mu.Unlock()
	for at, x := range list {
		if at > size {
			continue
		}

		is, err := root(at)
		if errors.Is(err, merkle.ErrPruned) {
			continue // audit compares it in the tree of roots
		}
		if err != nil {
			return fmt.Errorf("root of %d entries of %s: %w", at, region, err)
		}

		c.checks.Add(1)
		if is != x.root {
			c.Violatedf("two certificates for %s contradict each other: "+
				"the certificate at %d entries does not match the ledger certified at %d or more entries, whose "+
				"root is %v",
				region, at, size, is)
		}
	}

	return nil
}

// Certified returns how many entries of a region the latest certificate covers.
func (a *Auditor) Certified(region string) (latest int64) {
	a.contradiction.mu.Lock()
	defer a.contradiction.mu.Unlock()
	for size := range a.contradiction.certified[region] {
		latest = max(latest, size)
	}
	return latest
}

// Certificate returns the certificate of a region with the given size.
func (a *Auditor) Certificate(region string, size int64) (Certificate, bool) {
	a.contradiction.mu.Lock()
	defer a.contradiction.mu.Unlock()
	x, ok := a.contradiction.certified[region][size]
	return x, ok
}

// Certificates returns up to most certificates: those of the first region, latest first, then those of the next one.
func (a *Auditor) Certificates(most int) (list []Certificate) {
	a.contradiction.mu.Lock()
	defer a.contradiction.mu.Unlock()

	for _, region := range a.world.Regions() {
		for _, size := range slices.Backward(slices.Sorted(maps.Keys(a.contradiction.certified[region]))) {
			if len(list) == most {
				return list
			}
			list = append(list, a.contradiction.certified[region][size])
		}
	}

	return list
}

// certificateCount returns the number of certificates that have formed in all regions.
func (a *Auditor) certificateCount() (count int64) {
	a.contradiction.mu.Lock()
	defer a.contradiction.mu.Unlock()

	for _, bySize := range a.contradiction.certified {
		count += int64(len(bySize))
	}
	return count
}

// LastCertifiedAt returns when a node first learned of the latest certificate, as time since the world began.
func (a *Auditor) LastCertifiedAt() time.Duration {
	a.contradiction.mu.Lock()
	defer a.contradiction.mu.Unlock()
	return a.contradiction.latestAt
}

// CheckpointsCertified returns how many different checkpoints of a region were certified.
func (a *Auditor) CheckpointsCertified(region string) int {
	a.contradiction.mu.Lock()
	defer a.contradiction.mu.Unlock()
	return len(a.contradiction.certified[region]) + a.contradiction.doubled[region]
}
