package sim

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// contradiction checks that no two certificates of a region contradict each other. If they have the same size, their
// checkpoints must be equal. Otherwise the shorter one must cover a prefix of the ledger under the longer one.
type contradiction struct {
	invariantBase
	mu        sync.Mutex                        // guards the fields below
	certified map[string]map[int64]certified    // by region and size
	newestAt  time.Duration                     // when a node first learned of the newest one
	doubled   map[string]int                    // by region: certificates that contradict another one of the same size
	verified  map[string]*checkpoint.Checkpoint // by note, because every node reports the same ones
}

type certified struct {
	note, body []byte
	root       ledger.Hash
}

// learned checks a certificate that a node reports.
func (c *contradiction) learned(reporter *Node, cert attest.NewCertificate) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// Nearly every node reports the very bytes that the first one did.
	if first, ok := c.certified[cert.Origin][cert.Size]; ok && bytes.Equal(first.note, cert.Note) {
		c.checks.Add(1)
		return
	}

	cp := c.verified[string(cert.Note)]
	if cp == nil {
		var err error
		if cp, _, err = certificate.Verify(cert.Note, c.auditor.world.documentOf(cert.Note)); err != nil {
			c.violated("%s accepted an invalid certificate of %s: %w", reporter.Name(), cert.Origin, err)
			return
		}
		c.verified[string(cert.Note)] = cp
	}
	if cp.Region() != cert.Origin || cp.Size != cert.Size {
		c.violated("%s accepted a certificate as one of %s with %d entries, but it is for something else",
			reporter.Name(), cert.Origin, cert.Size)
		return
	}
	c.checks.Add(1)
	body := cp.Body()
	first := getOrMake(c.certified, cert.Origin, cp.Size, func() certified {
		c.newestAt = c.auditor.age()
		c.auditor.Note("%s received a certificate of %s with %d entries", reporter.Name(), cert.Origin, cp.Size)
		return certified{cert.Note, body, cp.Root}
	})
	if !bytes.Equal(first.body, body) {
		c.doubled[cert.Origin]++
		c.violated("two certificates of %s with %d entries contradict each other: %q and %q",
			cert.Origin, cp.Size, first.body, body)
	}
}

// audit compares the certificates of each region with each other, where nodes prune the hashes that would show a fork.
func (c *contradiction) audit() error {
	if !c.auditor.world.cfg.prunes {
		return nil
	}
	c.auditor.recordRoots(c.auditor.world.All())

	c.mu.Lock()
	defer c.mu.Unlock()

	for region, bySize := range c.certified {
		// A root that the tree lacks is skipped here. The auditor's replica must reproduce it.
		var shorter prefix
		for _, size := range slices.Sorted(maps.Keys(bySize)) {
			longer := prefix{size, bySize[size].root}
			if shorter.size > 0 && c.auditor.roots.relate(shorter, longer) == relationForked {
				c.violated("two certificates of %s contradict each other: %v, and %v", region, shorter, longer)
			}
			shorter = longer
		}
	}
	return nil
}

// prefixes compares all certificates of a region up to a size with a certified ledger of that size or more.
func (c *contradiction) prefixes(region string, size int64, root func(size int64) (ledger.Hash, error)) error {
	c.mu.Lock()
	list := maps.Clone(c.certified[region])
	c.mu.Unlock()
	for at, x := range list {
		if at > size {
			continue
		}

		is, err := root(at)
		if errors.Is(err, ledger.ErrPruned) {
			continue // audit compares it in the tree of roots
		}
		if err != nil {
			return fmt.Errorf("root of %d entries of %s: %w", at, region, err)
		}

		c.checks.Add(1)
		if is != x.root {
			c.violated("two certificates of %s contradict each other: "+
				"the one with %d entries does not match the ledger under one with %d or more entries, whose root is %v",
				region, at, size, is)
		}
	}

	return nil
}

// of returns the certificate of a region with the given size.
func (c *contradiction) of(region string, size int64) (certified, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	x, ok := c.certified[region][size]
	return x, ok
}

// some returns up to most certificates: those of the first region, newest first, then those of the next one.
func (c *contradiction) some(most int) (list []certified) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, region := range c.auditor.world.names {
		for _, size := range slices.Backward(slices.Sorted(maps.Keys(c.certified[region]))) {
			if len(list) == most {
				return list
			}
			list = append(list, c.certified[region][size])
		}
	}

	return list
}

// newest returns when a node first learned of the newest certificate, as time since the world began.
func (c *contradiction) newest() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.newestAt
}

// count returns how many different checkpoints of a region were certified.
func (c *contradiction) count(region string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.certified[region]) + c.doubled[region]
}
