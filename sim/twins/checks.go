package twins

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
)

// Names of the invariants that [Run] checks in addition to those of package invariant.
const (
	InvariantCosignatures = "honest regions never cosign a fork"
	InvariantKeeps        = "a new generation preserves retained entries"
	InvariantSnapshots    = "mirrors start from the certified ledger"
	InvariantRetention    = "certified entries are kept for the node's retention period"
	InvariantLoss         = "an honest region accepted every loss"
	InvariantOldDisks     = "voters with stale disks never accept or sign"
	InvariantRecovery     = "recovery restores the attested ledger"
	InvariantRequests     = "only a region's operators request its readmission"
	InvariantLiveness     = "honest regions make progress despite Byzantine regions"
)

// checker checks what liars must not achieve. It reads no locks or other internals: only signatures on the network,
// ledgers, and the tree of roots.
type checker struct {
	run      *runner
	holdings map[mirrorKey][]mirroredRange // oldest first
	// acceptedLoss has the largest limit in the honest approvals of each version of the federation document.
	acceptedLoss map[int64]int64

	mu       sync.Mutex // guards the fields below, which the nodes' goroutines write
	signed   map[signing]map[invariant.Prefix]bool
	received map[mirrorKey]map[invariant.Prefix]bool // the certificates that each honest node has
}

// signing identifies the signatures on one generation of a liar's ledger.
type signing struct {
	originLine string // the origin line
	signer     string // an honest region, or byQuorum
}

// byQuorum is the signer of certificates.
const byQuorum = "a quorum"

// mirrorKey identifies one node's copies of a region's ledger, in any generation.
type mirrorKey struct {
	holder *world.Node
	region string
}

// mirroredRange is a range of certified entries that a mirror has had.
type mirroredRange struct {
	first int64
	end   invariant.Prefix
	day   int64 // on which the first of them was written
}

func newChecker(run *runner) *checker {
	return &checker{
		run:          run,
		holdings:     map[mirrorKey][]mirroredRange{},
		acceptedLoss: map[int64]int64{},
		signed:       map[signing]map[invariant.Prefix]bool{},
		received:     map[mirrorKey]map[invariant.Prefix]bool{},
	}
}

// reportViolation adds the first violation of an invariant to the result. Each later check would find it again.
func (c *checker) reportViolation(name, format string, args ...any) {
	result := c.run.result
	if !slices.ContainsFunc(result.Violations, func(v Violation) bool { return v.Invariant == name }) {
		result.Violations = append(result.Violations, Violation{name, fmt.Sprintf(format, args...)})
	}
}

// watch makes a node report the certificates and cosignatures that it sees.
func (c *checker) watch(n *world.Node, cfg *node.Config) {
	audit := cfg.Hooks.Certificate
	cfg.Hooks.Certificate = func(cert attest.NewCertificate) {
		point, err := checkpoint.ParseUnverified(cert.Note)
		if err == nil && !c.run.isLiar(n.Region) {
			c.mu.Lock()
			addPrefix(c.received, mirrorKey{n, cert.Origin}, point)
			c.mu.Unlock()
		}

		// The auditor executes one ledger of each region, so it cannot follow a liar.
		if err != nil || !c.run.isLiar(cert.Origin) {
			audit(cert)
			return
		}
		c.recordCertificate(n, cert.Note, point)
	}

	open := cfg.Memo.OpenStatement
	cfg.Memo.OpenStatement = func(data []byte, doc *federation.Document) (*attest.Statement, error) {
		s, err := open(data, doc)
		if err == nil && s.Kind == attest.KindCosignature && c.run.isLiar(s.Origin) && !c.run.isLiar(s.Region) {
			c.mu.Lock()
			addPrefix(c.signed, signing{s.Checkpoint.OriginLine, s.Region}, s.Checkpoint)
			c.mu.Unlock()
		}
		return s, err
	}
}

func (c *checker) recordCertificate(n *world.Node, note []byte, point *checkpoint.Checkpoint) {
	doc := c.run.world.DocumentOf(note)

	// Under an early version, the liars alone may be a quorum. Nothing is guaranteed about such certificates.
	liars := slices.DeleteFunc(doc.RegionNames(), func(name string) bool { return !c.run.isLiar(name) })
	if len(liars) >= federation.Quorum(len(doc.Regions)) {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	key := signing{point.OriginLine, byQuorum}
	if c.signed[key][prefixOf(point)] {
		return
	}
	if _, _, err := certificate.Verify(note, doc); err == nil {
		addPrefix(c.signed, key, point)
	} else if !c.run.isLiar(n.Region) {
		c.run.world.Auditor.Violatedf(invariant.Contradiction, "%s accepted an invalid certificate: %w", n.Name(), err)
	}
}

func addPrefix[K comparable](sets map[K]map[invariant.Prefix]bool, key K, point *checkpoint.Checkpoint) {
	if sets[key] == nil {
		sets[key] = map[invariant.Prefix]bool{}
	}
	sets[key][prefixOf(point)] = true
}

// checkSafety checks everything that has happened so far.
func (c *checker) checkSafety() {
	// The signatures are taken first, so that the tree has the roots of all of them.
	signed := map[signing][]invariant.Prefix{}
	c.mu.Lock()
	for key, set := range c.signed {
		signed[key] = sortedPrefixes(set)
	}
	c.mu.Unlock()

	w := c.run.world
	w.Auditor.RecordRoots(w.All())
	for _, t := range c.run.copies[1:] {
		w.Auditor.RecordRoots(t.Voters)
	}

	for key, list := range signed {
		c.checkOneLedger(key, list)
	}
	c.checkReadmissions(signed)

	for _, n := range c.run.honestNodes() {
		if !n.Votes || n.Running() == nil {
			continue
		}
		for _, region := range w.AllRegions() {
			if region != n.Region {
				c.checkMirrorStart(n, region, signed)
				c.checkRetention(mirrorKey{n, region})
			}
		}
	}
}

// requireOneLedger reports a violation unless two prefixes are known to belong to one ledger.
func (c *checker) requireOneLedger(name string, a, b invariant.Prefix, what string) {
	switch c.run.world.Auditor.Roots().Relate(a, b) {
	case invariant.SameLedger:
	case invariant.Forked:
		c.reportViolation(name, "%s: %v and %v are different ledgers", what, a, b)
	case invariant.Unknown:
		c.reportViolation(name, "%s: no observed ledger allows comparing %v with %v", what, a, b)
	}
}

// checkOneLedger checks that each checkpoint of a signer extends the next shorter one. Checking cosignatures finds a
// region that breaks its lock long before a quorum does.
func (c *checker) checkOneLedger(key signing, sorted []invariant.Prefix) {
	name := InvariantCosignatures
	if key.signer == byQuorum {
		name = invariant.Contradiction
	}

	what := key.signer + " signed two checkpoints of " + key.originLine
	for i := 1; i < len(sorted); i++ {
		c.requireOneLedger(name, sorted[i-1], sorted[i], what)
	}
}

// checkReadmissions checks each readmission: what it keeps must lie on one ledger with the certificates before it, and
// with everything that is signed after it. An honest region must have accepted the loss of the other certified entries.
func (c *checker) checkReadmissions(signed map[signing][]invariant.Prefix) {
	w := c.run.world
	liar := c.run.setup.liars[0]

	for version := int64(2); version <= w.Fed.Document.Version; version++ {
		region, listed := w.Document(version).Region(liar)
		if !listed || region.Generation != version || region.Keeps.Entries == 0 {
			continue
		}

		kept := invariant.Prefix{Size: region.Keeps.Entries, Root: region.Keeps.Root}
		before := signing{w.Document(version - 1).OriginLine(liar), byQuorum}
		after := w.Document(version).OriginLine(liar)
		c.checkLoss(version, kept, signed[before])

		for key, list := range signed {
			if key != before && key.originLine != after {
				continue
			}

			what := fmt.Sprintf("%s signed %s in conflict with the entries retained by version %d",
				key.signer, key.originLine, version)
			for _, point := range list {
				c.requireOneLedger(InvariantKeeps, point, kept, what)
			}
		}
	}
}

func (c *checker) checkLoss(version int64, kept invariant.Prefix, certified []invariant.Prefix) {
	if len(certified) == 0 || certified[len(certified)-1].Size <= kept.Size {
		return
	}

	c.run.markReached("a readmission dropped certified entries")
	if size := certified[len(certified)-1].Size; size > c.acceptedLoss[version] {
		c.reportViolation(InvariantLoss,
			"version %d keeps %d of %d certified entries, and honest operators gave up only %d",
			version, kept.Size, size, c.acceptedLoss[version])
	}
}

// checkMirrorStart checks the entries before a mirror's first one. The mirror cannot execute them, so they must be
// certified: otherwise it has imported a forged snapshot.
func (c *checker) checkMirrorStart(n *world.Node, region string, signed map[signing][]invariant.Prefix) {
	var start invariant.Prefix
	var origin string
	n.ReadMirror(region, func(v *fsm.View) {
		doc, err := v.Document()
		if err != nil {
			return
		}

		// Only a mirror in the node's own generation can be compared with the signatures of that generation.
		if own := n.Running().Document(); own.SameLedger(doc, region) {
			origin = own.OriginLine(region)
			start.Size, _ = v.Ledger().First()
			start.Root, _ = v.Ledger().Root(start.Size)
		}
	})
	if start.Size == 0 {
		return
	}

	c.run.markReached("a mirror began after entry 0")
	if certified := signed[signing{origin, byQuorum}]; len(certified) > 0 {
		what := fmt.Sprintf("the mirror of %s at %s does not start on the certified ledger", origin, n.Name())
		c.requireOneLedger(InvariantSnapshots, start, certified[len(certified)-1], what)
	}
}

// checkRetention checks that a voter still has the certified entries that its mirror had, unless they are older than
// it keeps entries. They may be anywhere on its disk.
func (c *checker) checkRetention(key mirrorKey) {
	bed := c.run.world
	keepDays := int64(c.run.setup.keepDays)
	missing := slices.DeleteFunc(slices.Clone(c.holdings[key]), func(h mirroredRange) bool {
		return keepDays > 0 && bed.Days.Load()-h.day >= keepDays
	})

	key.holder.ReadMirror(key.region, func(v *fsm.View) {
		missing = slices.DeleteFunc(missing, func(h mirroredRange) bool { return h.isIn(v.Ledger()) })
		c.addHolding(key, v.Ledger())
	})
	if len(missing) == 0 {
		return
	}

	// When the document changes, a node stops serving its mirrors and only then syncs them. Wait for that sync.
	isOnDisk := c.run.pollUntil(time.Second, func() bool {
		for _, st := range key.holder.DurableStates() {
			if st != nil {
				missing = slices.DeleteFunc(missing, func(h mirroredRange) bool {
					return h.isIn(ledger.View{Reader: st})
				})
			}
		}
		return len(missing) == 0
	})
	if !isOnDisk {
		lost := missing[0]
		c.reportViolation(InvariantRetention,
			"%s has deleted some of the certified entries %d to %d of %s after %d days",
			key.holder.Name(), lost.first, lost.end.Size-1, key.region, bed.Days.Load()-lost.day)
	}
}

func (h mirroredRange) isIn(v ledger.View) bool {
	first, err := v.First()
	return err == nil && first <= h.first && h.end.IsIn(v)
}

// addHolding records the entries of a mirror that the node has learned to be certified since the last call.
func (c *checker) addHolding(key mirrorKey, mirror ledger.View) {
	first, err := mirror.First()
	if err != nil {
		return
	}
	if earlier := c.holdings[key]; len(earlier) > 0 && earlier[len(earlier)-1].end.IsIn(mirror) {
		first = max(first, earlier[len(earlier)-1].end.Size)
	}

	c.mu.Lock()
	certified := sortedPrefixes(c.received[key])
	c.mu.Unlock()

	for _, end := range slices.Backward(certified) {
		if end.Size <= first {
			return
		}
		if !end.IsIn(mirror) {
			continue
		}

		if oldest, err := mirror.Root(first + 1); err == nil {
			day := c.run.world.Auditor.Roots().DayOf(oldest)
			c.holdings[key] = append(c.holdings[key], mirroredRange{first, end, day})
		}
		return
	}
}

// recordCrash forgets what a node has had. A crash loses the entries and certificates that were not synced.
func (c *checker) recordCrash(n *world.Node) {
	maps.DeleteFunc(c.holdings, func(key mirrorKey, _ []mirroredRange) bool { return key.holder == n })

	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.received, func(key mirrorKey, _ map[invariant.Prefix]bool) bool { return key.holder == n })
}

// checkLiveness checks that each honest region commits an entry, which is then certified, replicated and anchored. The
// liars go on with whatever they did last. Their own ledgers may never be certified again.
func (c *checker) checkLiveness() {
	run := c.run
	written := map[string]int64{}
	var waitsFor string

	isLive := func() bool {
		waitsFor = ""
		for _, region := range run.honestRegions() {
			if _, done := written[region]; !done {
				index, err := run.submit(region)
				if err != nil {
					waitsFor = fmt.Sprintf("%s is not committing: %v", region, err)
					continue
				}
				written[region] = index
			}

			if lack := c.describeMissing(region, written[region]); lack != "" {
				waitsFor = lack
			}
		}
		return waitsFor == ""
	}

	if run.pollUntil(progressTimeout, isLive) {
		return
	}
	if !run.confirmLocks() || !run.pollUntil(progressTimeout, isLive) {
		c.reportViolation(InvariantLiveness, "after %v, %s", progressTimeout, waitsFor)
	}
}

// describeMissing says what has not happened yet to an entry of an honest region, or returns "".
func (c *checker) describeMissing(region string, index int64) string {
	w := c.run.world
	if w.Auditor.Certified(region) <= index {
		return fmt.Sprintf("entry %d of %s has no certificate", index, region)
	}

	for _, n := range w.Nodes(region) {
		if n.Running().RaftStatus().Entries <= index {
			return fmt.Sprintf("%s is missing entry %d of its region", n.Name(), index)
		}
	}

	if c.run.parent == nil {
		return ""
	}
	leader := w.Leader(region)
	if leader == nil {
		return region + " has no leader"
	}

	status, _ := leader.Running().Status() // it has the parent's part even after an error
	if anchor := status.Parent.Anchor; anchor == nil || anchor.Size <= index {
		return fmt.Sprintf("entry %d of %s is not anchored in the parent: %s", index, region, status.Parent.Error)
	}
	return ""
}

func prefixOf(c *checkpoint.Checkpoint) invariant.Prefix {
	return invariant.Prefix{Size: c.Size, Root: c.Root}
}

// sortedPrefixes returns the elements of a set, shortest first.
func sortedPrefixes(set map[invariant.Prefix]bool) []invariant.Prefix {
	return slices.SortedFunc(maps.Keys(set), func(a, b invariant.Prefix) int {
		return cmp.Or(cmp.Compare(a.Size, b.Size), slices.Compare(a.Root[:], b.Root[:]))
	})
}
