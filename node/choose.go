package node

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/consensus/choose"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/periodic"
)

const (
	chooseIdle = 3 * time.Second
	chooseBusy = 500 * time.Millisecond
	// The first round may take chooseRound. Each later one may take that much longer, up to chooseRoundsMax times.
	chooseRound     = 10 * time.Second
	chooseRoundsMax = 12
)

// chooser proposes this region's steps towards the next federation document while this node leads.
type chooser struct {
	task  periodic.Task
	round int64        // newest round of this region; owned by task
	since time.Time    // when this node first saw it
	last  string       // last committed step; owned by task
	ended atomic.Int64 // version of the federation document that removed or replaced this region; 0 if none did
}

// stepName returns a name that differs between any two steps that the state machine can accept in a row.
func stepName(s *fsm.DocumentStep) string {
	return fmt.Sprintf("%s of version %d, round %d, %x", s.Step, s.Version, s.Round, s.Digest)
}

// repeatsLast reports whether the same step was just committed without effect. The next call returns false, to allow another attempt.
func (c *chooser) repeatsLast(s *fsm.DocumentStep) bool {
	if c.last != stepName(s) {
		return false
	}
	c.last = ""
	return true
}

// chooseDocument proposes the next step, if there is one. It returns the delay until the next call.
func (n *Node) chooseDocument() time.Duration {
	r := n.region.Load()
	if r == nil || !r.IsLeader() || len(n.Document().Regions) < 2 {
		return chooseIdle
	}
	f, _, err := n.choices()
	if err != nil {
		n.log.Debug("cannot read the regions' votes on the next federation document", "error", err)
		return chooseIdle
	}
	taken, err := n.takeLocks(f, r)
	if err != nil {
		n.log.Debug("this region cannot vote on the next federation document yet: it could not take over the other regions' locks", "error", err)
	}
	c := &n.chooser
	if round := f.Choices[f.Region].Round(); round != c.round || c.since.IsZero() {
		c.round, c.since = round, time.Now()
	}
	f.Late = c.round > 0 && time.Since(c.since) > chooseRound*time.Duration(min(c.round, chooseRoundsMax))
	s := f.Step()
	if !taken && (s == nil || s.Step != fsm.StepAdopt) { // the regions that could report may have left, so a region that returns must be able to continue
		return chooseBusy
	}
	if s == nil {
		if c.round > 0 {
			return chooseBusy
		}
		return chooseIdle
	}
	if c.repeatsLast(s) {
		n.log.Warn("this region cannot take the next step towards a new federation document: check that all regions run the same release", "step", stepName(s))
		return time.Minute
	}
	if err := f.Sign(s, n.cosignKey); err != nil {
		n.log.Warn("cannot sign this region's vote on the next federation document; trying again", "error", err)
		return chooseIdle
	}
	var document []byte
	var leaver fsm.LockReport
	if s.Step == fsm.StepAdopt {
		var wait time.Duration
		if document, leaver, wait = n.adoption(f, s); wait > 0 {
			return wait
		}
	}
	if err := r.StepDocument(s, document, leaver); err != nil {
		n.log.Debug("cannot take a step towards the next federation document", "step", s.Step, "error", err)
		return chooseIdle
	}
	c.last = stepName(s)
	n.log.Info("this region took a step towards the next federation document", "step", s.Step, "version", s.Version, "round", s.Round)
	return chooseBusy / 10
}

// adoption returns what the region needs to adopt the next document: the document's text, and the report of the region that leaves.
// If wait is not 0, they are not available yet.
func (n *Node) adoption(f *choose.Federation, s *fsm.DocumentStep) (document []byte, leaver fsm.LockReport, wait time.Duration) {
	if document = f.Text(s.Digest); document == nil {
		return nil, leaver, chooseBusy // this node will soon get it from a region that has the document
	}
	next, err := federation.Parse(document)
	if err != nil {
		n.log.Warn("this program cannot read the federation document that the regions have adopted: install the release that they run", "version", s.Version, "error", err)
		return nil, leaver, time.Minute
	}
	c := &n.chooser
	if stays, err := fsm.Query(n.state, func(v *fsm.View) (bool, error) { return v.Continues(next) }); err != nil {
		n.log.Debug("cannot read whether this region continues under the next federation document", "error", err)
		return nil, leaver, chooseIdle
	} else if !stays {
		if c.ended.Swap(next.Version) == 0 {
			n.log.Warn("this region is no longer a part of the federation: the others have adopted a federation document without its keys, and no longer attest its proofs",
				"version", next.Version)
		}
		return nil, leaver, time.Minute
	}
	leaver, late := n.leaverReport(f.Document, next, s)
	if late && time.Since(c.since) < chooseRound {
		return nil, leaver, chooseBusy
	}
	return document, leaver, 0
}

// choices reads the steps towards the next federation document from the ledgers of all regions. versions has the document version in force
// in each region whose ledger this node can read.
func (n *Node) choices() (f *choose.Federation, versions map[string]int64, err error) {
	f = &choose.Federation{Region: n.home.Identity.Region, Choices: map[string]*fsm.Choice{}, Keeps: n.keeps, Text: n.documentText}
	versions = map[string]int64{}
	err = n.Read(func(v *fsm.View) error {
		var err1, err2 error
		f.Document, err1 = v.Document()
		f.Choices[f.Region], err2 = v.Choice()
		return errors.Join(err1, err2)
	})
	if err != nil {
		return nil, nil, err
	}
	versions[f.Region] = f.Document.Version
	for _, r := range f.Document.Regions {
		if r.Name != f.Region { // without a copy, the region counts as silent
			_ = n.readLedger(r.Name, func(v *fsm.View) error { return addChoice(f, versions, r.Name, v) })
		}
	}
	return f, versions, nil
}

// keeps implements choose.Federation.Keeps. If the copy is too short to compare, this region's last vote must be a sufficient lock:
// the region keeps everything that the vote covers, and gets no votes for another ledger. See [fsm.Lock].
func (n *Node) keeps(region string, k federation.Kept) error {
	compare := func(v *fsm.View) (err error) {
		if size, err := v.Ledger().Size(); err != nil || size < k.Entries {
			return errors.Join(errCopyShort, err)
		}
		same, err := fsm.Keeps(k, v.Ledger())
		if err == nil && !same {
			err = fmt.Errorf("the ledger of region %s does not begin with the %d entries that the document keeps", region, k.Entries)
		}
		return err
	}
	if err := n.readLedger(region, compare); region == n.home.Identity.Region || !errors.Is(err, errCopyShort) {
		return err
	}
	return n.Read(func(v *fsm.View) error {
		lock, err := v.Lock(region)
		if errors.Is(err, fsm.ErrNotFound) || err == nil && lock.Last.Size <= k.Entries {
			return nil
		}
		return errors.Join(fmt.Errorf("this region voted for %d entries of region %s, but the document keeps %d, and this node's copy is too short to compare them", lock.Last.Size, region, k.Entries), err)
	})
}

var errCopyShort = errors.New("the copy has fewer entries")

// addChoice adds the steps in a copy of a region's ledger.
func addChoice(f *choose.Federation, versions map[string]int64, name string, v *fsm.View) error {
	d, err := v.Document()
	if err != nil {
		return err
	}
	versions[name] = d.Version
	switch {
	case d.Version == f.Document.Version && d.Digest() == f.Document.Digest():
		f.Choices[name], err = v.Choice()
	case d.Version > f.Document.Version && f.Decided == nil:
		var decided *federation.Decision
		if decided, err = v.DecisionOf(f.Document.Version + 1); err == nil && f.Document.CheckDecision(decided) == nil {
			f.Decided = decided
		}
	}
	return err
}

// documentText returns a federation document that is named in this region's ledger or in a copy, or nil.
func (n *Node) documentText(digest [32]byte) (text []byte) {
	read := func(v *fsm.View) (err error) {
		text, err = v.DocumentText(digest)
		return err
	}
	if n.Read(read) == nil {
		return text
	}
	for _, r := range n.Document().Regions {
		if r.Name != n.home.Identity.Region && n.readLedger(r.Name, read) == nil {
			return text
		}
	}
	return nil
}

// takeLocks takes over the locks that a quorum of the regions had before the document in force, unless this region has done so already.
// Until then, it votes for no other region. A region that needs new keys must get them first.
func (n *Node) takeLocks(f *choose.Federation, r *region.Region) (taken bool, err error) {
	needsKeys := false
	err = n.Read(func(v *fsm.View) error {
		var err1, err2 error
		taken, err1 = v.LocksTaken()
		needsKeys, err2 = v.NeedsKeys()
		return errors.Join(err1, err2)
	})
	if err != nil || taken || needsKeys {
		return taken && !needsKeys, err
	}
	if n.beganTogether(f.Document) {
		_, err = r.Attest(n.ctx, fsm.EncodeTakeLocks(f.Document.Version, nil))
		return false, err
	}
	before, err := federation.Parse(n.documentText(f.Document.Previous))
	if err != nil {
		return false, fmt.Errorf("the version before: %w", err)
	}
	if own, err := fsm.Query(n.state, (*fsm.View).LockReport); err != nil {
		return false, err
	} else if own.Version < f.Document.Version && sameLedger(before, f.Document, f.Region) && len(before.Regions) > 1 {
		return false, r.StepDocument(&fsm.DocumentStep{Step: fsm.StepReport, Version: f.Document.Version}, nil, fsm.LockReport{})
	}
	reports, err := n.lockReports(before, f)
	if err != nil {
		return false, err
	}
	_, err = r.Attest(n.ctx, fsm.EncodeTakeLocks(f.Document.Version, selectLocks(f.Document, reports, n.inCopy)))
	return false, err
}

// lockReports returns the locks that the regions of the version before have reported. It returns an error if there are too few reports.
func (n *Node) lockReports(before *federation.Document, f *choose.Federation) (reports [][][]byte, err error) {
	complete := 0
	count := func(r fsm.LockReport, err error) error {
		if err == nil && r.Version >= f.Document.Version {
			reports = append(reports, r.Notes)
			if r.Complete {
				complete++
			}
		}
		return err
	}
	if err := n.Read(func(v *fsm.View) error { return count(v.LeaverReport()) }); err != nil {
		return nil, err
	}
	read := func(v *fsm.View) error { return count(v.LockReport()) }
	for _, r := range before.Regions {
		if !sameLedger(before, f.Document, r.Name) {
			continue
		}
		if err := n.readLedger(r.Name, read); err != nil && r.Name == f.Region { // without a copy, another region counts as silent
			return nil, err
		}
	}
	need, honest := federation.DecisionQuorum(len(before.Regions)), federation.FaultsTolerated(len(before.Regions))+1
	if len(before.Regions) > 1 && (len(reports) < need || complete < honest) {
		return nil, fmt.Errorf("%d of %d regions have reported, as far as this node knows, and %d of %d completely", len(reports), need, complete, honest)
	}
	return reports, nil
}

// beganTogether reports whether the ledgers of all regions began with this document. Then no region has voted under an earlier version, even if
// the document has a later version than 1.
func (n *Node) beganTogether(doc *federation.Document) bool {
	began := func(v *fsm.View) error {
		first, err := v.Entry(0)
		if err == nil && first.Outcome.Document != doc.Version {
			err = errBeganEarlier
		}
		return err
	}
	return !slices.ContainsFunc(doc.Regions, func(r federation.Region) bool {
		return r.Generation != 0 || n.readLedger(r.Name, began) != nil
	})
}

var errBeganEarlier = errors.New("the ledger began with an earlier document")

// leaverReport returns the report of the region whose ledger ends with the next document. late is true if there is a report but
// this node does not have it yet.
func (n *Node) leaverReport(now, next *federation.Document, s *fsm.DocumentStep) (report fsm.LockReport, late bool) {
	for i := range now.Regions {
		name := now.Regions[i].Name
		if name == n.home.Identity.Region || sameLedger(now, next, name) {
			continue
		}
		err := n.readLedger(name, func(v *fsm.View) (err error) { report, err = v.LockReport(); return err })
		if err == nil && report.Version >= s.Version {
			return report, false
		}
		return fsm.LockReport{}, slices.ContainsFunc(s.Endorsements, func(e federation.Endorsement) bool { return e.Region == name })
	}
	return report, false
}

// inCopy reports whether this node's copy of the ledger contains a checkpoint.
func (n *Node) inCopy(c *checkpoint.Checkpoint) (found bool) {
	if c.Region() == n.home.Identity.Region {
		return false
	}
	_ = n.readLedger(c.Region(), func(v *fsm.View) error { // without a copy, the checkpoint counts as missing
		root, err := v.Ledger().Root(c.Size)
		found = err == nil && root == c.Root
		return nil
	})
	return found
}

// selectLocks chooses which reported checkpoints to take over, at most [fsm.LocksTakenMax] for each origin.
// If copies contain some of them, it takes the largest of those, because it implies the others. A dishonest region can report anything.
// So selectLocks ignores checkpoints without the origin's signature, and prefers the newest one of each report.
func selectLocks(d *federation.Document, reports [][][]byte, inCopy func(*checkpoint.Checkpoint) bool) [][]byte {
	type candidate struct {
		origin string
		order  int64 // negative if a copy contains it
		note   []byte
	}
	var all []candidate
	for _, notes := range reports {
		taken := map[string]int64{}
		for _, note := range slices.Backward(notes) { // a region's own votes come after those that it took over
			c, err := fsm.OpenCheckpoint(d, note)
			if err != nil || taken[c.Region()] > fsm.LocksTakenMax {
				continue
			}
			order := taken[c.Region()]
			taken[c.Region()]++
			if inCopy(c) {
				order = -c.Size
			}
			all = append(all, candidate{c.Region(), order, note})
		}
	}
	slices.SortStableFunc(all, func(a, b candidate) int {
		return cmp.Or(strings.Compare(a.origin, b.origin), cmp.Compare(a.order, b.order), bytes.Compare(a.note, b.note))
	})
	var list [][]byte
	count := 0 // for this origin
	for i, c := range all {
		if i == 0 || all[i-1].origin != c.origin {
			count = 0
		}
		same := func(note []byte) bool { return bytes.Equal(note, c.note) }
		if count == fsm.LocksTakenMax || count > 0 && c.order < 0 || slices.ContainsFunc(list[len(list)-count:], same) {
			continue
		}
		list = append(list, c.note)
		count++
	}
	return list
}
