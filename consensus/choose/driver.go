package choose

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
)

const (
	// IdleInterval is the time between two calls of [Driver.Poll] while the document is not being changed.
	IdleInterval = 3 * time.Second
	busyInterval = 500 * time.Millisecond
	// The timeout of round r is r × roundTimeout, so that rounds eventually become long enough for a slow network.
	roundTimeout          = 10 * time.Second
	roundTimeoutFactorMax = 12
)

// Raft commits commands to the region's log. A *region.Region implements it.
type Raft interface {
	IsLeader() bool
	StepDocument(s *fsm.DocumentStep, document []byte, leaver fsm.LockReport) error
	Attest(ctx context.Context, command []byte) (*fsm.Attested, error)
}

// Driver proposes the steps that [Federation.Step] decides on, and takes over the other regions' locks after each change.
// All that it must remember is in the region's state, so a new leader continues where the old one stopped.
type Driver struct {
	Ledgers   Ledgers
	CosignKey func() (pci.Signer, error)
	Log       *slog.Logger

	round      int64     // newest round of this region
	roundSince time.Time // when this node first saw that round
	lastStep   string    // the step that this node committed last
	endedBy    atomic.Int64
}

// EndedBy returns the version of the document that removed or replaced this region, or 0. Any goroutine may call it.
func (d *Driver) EndedBy() int64 { return d.endedBy.Load() }

// Poll proposes the region's next step, if there is one and this node leads. It returns the delay until the next call.
// Calls must not overlap.
func (d *Driver) Poll(ctx context.Context, raft Raft) time.Duration {
	if !raft.IsLeader() || len(d.Ledgers.Document().Regions) < 2 {
		return IdleInterval
	}
	f, err := d.Ledgers.Federation()
	if err != nil {
		d.Log.Debug("cannot read the regions' votes on the next federation document", "error", err)
		return IdleInterval
	}
	taken, err := d.takeLocks(ctx, raft, f.Document)
	if err != nil {
		d.Log.Debug("this region cannot take over the other regions' locks yet", "error", err)
	}
	if round := f.Choices[f.Region].Round(); round != d.round || d.roundSince.IsZero() {
		d.round, d.roundSince = round, time.Now()
	}
	f.TimedOut = d.round > 0 && time.Since(d.roundSince) > roundTimeout*time.Duration(min(d.round, roundTimeoutFactorMax))
	s := f.Step()
	if taken && d.EndedBy() > 0 {
		s = cmp.Or(f.commitStep(), s) // this region leaves, but it still commits: that publishes its lock report, which the others may need
	}
	switch {
	case s != nil && (taken || s.Step == fsm.StepAdopt):
		// An adoption does not wait for the handover of locks. If this region was offline, the missing reports may never
		// arrive, because their authors may have left.
		return d.propose(raft, f, s)
	case !taken || d.round > 0:
		return busyInterval
	default:
		return IdleInterval
	}
}

// propose completes a step and commits it. It returns the delay until the next poll.
func (d *Driver) propose(raft Raft, f *Federation, s *fsm.DocumentStep) time.Duration {
	if d.repeatsLast(s) {
		d.Log.Warn("this region cannot take the next step towards a new federation document: check that all regions run the same release", "step", stepName(s))
		return time.Minute
	}
	if err := f.Sign(s, d.CosignKey); err != nil {
		d.Log.Warn("cannot sign this region's vote on the next federation document; trying again", "error", err)
		return IdleInterval
	}
	var document []byte
	var leaver fsm.LockReport
	if s.Step == fsm.StepAdopt {
		var wait time.Duration
		if document, leaver, wait = d.adoption(f, s); wait > 0 {
			return wait
		}
	}
	if err := raft.StepDocument(s, document, leaver); err != nil {
		d.Log.Debug("cannot take a step towards the next federation document", "step", s.Step, "error", err)
		return IdleInterval
	}
	d.lastStep = stepName(s)
	d.Log.Info("this region took a step towards the next federation document", "step", s.Step, "version", s.Version, "round", s.Round)
	return busyInterval / 10
}

// stepName identifies a step. The state machine never accepts two steps with the same name in a row.
func stepName(s *fsm.DocumentStep) string {
	return fmt.Sprintf("%s of version %d, round %d, %x", s.Step, s.Version, s.Round, s.Digest)
}

// repeatsLast reports whether the same step was just committed without effect. The next call returns false, to allow another attempt.
func (d *Driver) repeatsLast(s *fsm.DocumentStep) bool {
	if d.lastStep != stepName(s) {
		return false
	}
	d.lastStep = ""
	return true
}

// adoption returns what the region needs to adopt the next document: the document's text, and the report of the region that leaves.
// If wait is not 0, they are not available yet.
func (d *Driver) adoption(f *Federation, s *fsm.DocumentStep) (document []byte, leaver fsm.LockReport, wait time.Duration) {
	if document = f.Text(s.Digest); document == nil {
		return nil, leaver, busyInterval // this node will soon get it from a region that has the document
	}
	next, err := federation.Parse(document)
	if err != nil {
		d.Log.Warn("this program cannot read the federation document that the regions have adopted: install the release that they run", "version", s.Version, "error", err)
		return nil, leaver, time.Minute
	}
	if stays, err := query(d.Ledgers, f.Region, func(v *fsm.View) (bool, error) { return v.Continues(next) }); err != nil {
		d.Log.Debug("cannot read whether this region continues under the next federation document", "error", err)
		return nil, leaver, IdleInterval
	} else if !stays {
		if d.endedBy.Swap(next.Version) == 0 {
			d.Log.Warn("this region is no longer a part of the federation: the others have adopted a federation document without its keys, and no longer attest its proofs",
				"version", next.Version)
			return nil, leaver, busyInterval // it may still have to commit; see Poll
		}
		return nil, leaver, IdleInterval
	}
	leaver, expected := d.Ledgers.leaverReport(f.Document, next, s)
	if expected && time.Since(d.roundSince) < roundTimeout {
		return nil, leaver, busyInterval
	}
	return document, leaver, 0
}

// leaverReport returns the report of the region whose ledger ends with the next document. expected is true if this node
// lacks the report and should wait for it. It should wait if the leaving region signed the decision, or if the other reports
// are no quorum.
func (l Ledgers) leaverReport(now, next *federation.Document, s *fsm.DocumentStep) (report fsm.LockReport, expected bool) {
	for _, name := range now.RegionNames() {
		if name == l.Region || now.SameLedger(next, name) {
			continue
		}
		if report, err := query(l, name, (*fsm.View).LockReport); err == nil && report.Version >= s.Version {
			return report, false
		}
		committed := slices.ContainsFunc(s.Endorsements, func(e federation.Endorsement) bool { return e.Region == name })
		return report, committed || l.countReports(now, s.Version) < federation.DecisionQuorum(len(now.Regions))
	}
	return report, false
}

// countReports returns the number of regions that have reported for a version. This region always counts, because it can report later.
// It counts reports, not signatures in the decision, because a liar can sign a commit without recording a report.
func (l Ledgers) countReports(now *federation.Document, version int64) (count int) {
	for _, name := range now.RegionNames() {
		if r, err := query(l, name, (*fsm.View).LockReport); name == l.Region || err == nil && r.Version >= version {
			count++
		}
	}
	return count
}
