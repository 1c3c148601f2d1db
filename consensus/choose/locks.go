package choose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
)

// After each change of the document, a region takes over the locks in a quorum of reports; fsm/locks.go says why. This file selects
// them. Safety depends on the selection, because the state machine cannot read the other regions' reports.

// takeLocks takes the next step of the handover, if one is left. taken is true if the region may vote on a further document. It may
// do so while origins are pending. Otherwise an origin that forked could block its own removal.
func (d *Driver) takeLocks(ctx context.Context, raft Raft, doc *federation.Document) (taken bool, err error) {
	l := d.Ledgers
	var needsKeys bool
	var origins []string // on which this region must still take over locks
	err = l.Read(l.Region, func(v *fsm.View) error {
		var err1, err2, err3 error
		taken, err1 = v.LocksTaken()
		needsKeys, err2 = v.NeedsKeys()
		origins, err3 = v.PendingOrigins()
		return errors.Join(err1, err2, err3)
	})
	switch {
	case err != nil || needsKeys:
		return false, err
	case taken && len(origins) == 0:
		return true, nil
	case l.beganTogether(doc):
		_, err = raft.Attest(ctx, fsm.EncodeTakeLocks(doc.Version, nil))
		return taken, err
	case !taken:
		origins = slices.DeleteFunc(doc.RegionNames(), func(name string) bool { return name == l.Region })
	}
	before, err := l.previous(doc)
	if err != nil {
		return taken, fmt.Errorf("the version before: %w", err)
	}
	if own, err := query(l, l.Region, (*fsm.View).LockReport); err != nil {
		return taken, err
	} else if own.Version < doc.Version && before.SameLedger(doc, l.Region) && len(before.Regions) > 1 {
		// This region did not commit to the document, so it has not reported yet. Others may need its report for their quorum.
		return taken, raft.StepDocument(&fsm.DocumentStep{Step: fsm.StepReport, Version: doc.Version}, nil, fsm.LockReport{})
	}
	h, err := l.readHandover(before, doc)
	if err != nil {
		return taken, err
	}
	notes, pending := l.selectLocks(h, origins)
	if taken && len(pending) == len(origins) {
		return true, nil // no progress, so no command
	}
	if len(pending) > 0 {
		d.Log.Warn("this region does not vote for some regions until its copies of their ledgers contain the checkpoints that others voted for; "+
			"if this lasts, such a region has signed two ledgers and must be readmitted", "regions", pending)
	}
	_, err = raft.Attest(ctx, fsm.EncodeTakeLocks(doc.Version, notes, pending...))
	return taken, err
}

// previous returns the version of the document before doc.
func (l Ledgers) previous(doc *federation.Document) (*federation.Document, error) {
	text, err := l.DocumentText(doc.Previous)
	if err != nil {
		return nil, err
	}
	return federation.Parse(text)
}

// beganTogether reports whether the ledgers of all regions began with this document. If so, there are no locks to take over. That can
// also happen at a version above 1.
func (l Ledgers) beganTogether(doc *federation.Document) bool {
	return !slices.ContainsFunc(doc.Regions, func(r federation.Region) bool {
		first, err := query(l, r.Name, func(v *fsm.View) (*fsm.Entry, error) { return v.Entry(0) })
		return r.Generation != 0 || err != nil || first.Outcome.Document != doc.Version
	})
}

// handover has the reports of the regions of the previous document, as far as this node knows them.
type handover struct {
	before, doc *federation.Document
	reports     []report
}

type report struct {
	fsm.LockReport
	notes map[string][][]byte // by origin; their signatures are not verified yet
}

// readHandover reads the reports. It fails if there are too few.
func (l Ledgers) readHandover(before, doc *federation.Document) (*handover, error) {
	h := &handover{before: before, doc: doc}
	leaver, err := query(l, l.Region, (*fsm.View).LeaverReport)
	if err != nil {
		return nil, err
	}
	h.add(leaver)
	for _, name := range before.RegionNames() {
		if !before.SameLedger(doc, name) {
			continue
		}
		_ = l.Read(name, h.addFrom) // after an error, the region counts as silent
	}
	complete := 0
	for i := range h.reports {
		if h.reports[i].Complete {
			complete++
		}
	}
	if !h.enough(len(h.reports), complete) {
		return nil, fmt.Errorf("this node has the reports of %d of %d regions, and %d of them are complete", len(h.reports), len(before.Regions), complete)
	}
	return h, nil
}

// addFrom adds the report from a region's state. It skips a region that has adopted a later document than h.doc, because that
// region's report may be useless for this handover. It may have deleted its locks on an origin that has left, or have locks under a
// log key that h.doc lacks. Skipping does no harm: this region adopts the later document next.
func (h *handover) addFrom(v *fsm.View) error {
	inForce, err := v.Document()
	if err != nil || inForce.Version > h.doc.Version {
		return err
	}
	r, err := v.LockReport()
	if err == nil {
		h.add(r)
	}
	return err
}

// add adds a report, unless it is from an earlier handover.
func (h *handover) add(r fsm.LockReport) {
	if r.Version < h.doc.Version {
		return
	}
	notes := map[string][][]byte{}
	for _, note := range r.Notes {
		// Only a lying region exceeds the limit, and safety does not depend on its report.
		if c, err := fsm.UnverifiedCheckpoint(note); err == nil && len(notes[c.Region()]) < fsm.LocksReportedMax {
			notes[c.Region()] = append(notes[c.Region()], note)
		}
	}
	h.reports = append(h.reports, report{r, notes})
}

// enough returns true if there is a quorum of reports, and f+1 of them are complete. In a handover to version v, that covers
// every certificate:
//
//   - A certificate of v-1 needs no handover, because the quorums of v-1 and v share an honest region.
//   - For a certificate of v-2, the quorum of reports includes an honest region that voted for it.
//   - For an older one, one of the f+1 complete reports is honest, and has a lock that extends it.
func (h *handover) enough(reports, complete int) bool {
	n := len(h.before.Regions)
	return n == 1 || reports >= federation.DecisionQuorum(n) && complete > federation.FaultsTolerated(n)
}

// selectLocks returns the locks to take over on the given origins, and the origins that stay pending.
func (l Ledgers) selectLocks(h *handover, origins []string) (notes [][]byte, pending []string) {
	for _, origin := range origins {
		var selected [][]byte
		var ok bool
		// All comparisons use one view, because a copy can be rebuilt from another fork at any time.
		if err := l.Read(origin, func(v *fsm.View) error {
			selected, ok = h.locksOn(origin, func(c *checkpoint.Checkpoint) bool {
				root, err := v.Ledger().Root(c.Size)
				return err == nil && root == c.Root
			})
			return nil
		}); err != nil {
			selected, ok = h.locksOn(origin, func(*checkpoint.Checkpoint) bool { return false })
		}
		if notes = append(notes, selected...); !ok {
			pending = append(pending, origin)
		}
	}
	return notes, pending
}

// lock is a reported checkpoint with a valid signature of its origin.
type lock struct {
	checkpoint.Checkpoint
	note []byte
}

// locksOn selects the locks to take over on an origin. They cover all locks of as many reports as [handover.enough] needs. ok is
// false if it finds no such set. inCopy reports whether this node's copy of the origin's ledger contains a checkpoint.
//
// The result has [fsm.LocksTakenMax] places. All checkpoints in the copy share one place, because the largest extends the others.
// Each checkpoint that the copy lacks needs a place of its own. A report counts only if all its checkpoints have a place, and reports
// that need the fewest places go first. So once the copy has caught up with an honest origin, all honest reports count, whatever
// the others contain.
func (h *handover) locksOn(origin string, inCopy func(*checkpoint.Checkpoint) bool) (notes [][]byte, ok bool) {
	if !h.before.SameLedger(h.doc, origin) {
		return nil, true // the ledger or its generation begins with this document, so nobody has voted for it before
	}
	type candidate struct {
		complete bool
		missing  []lock // the report's checkpoints that the copy lacks
	}
	var largest lock // of the reported checkpoints that the copy contains
	candidates := make([]candidate, len(h.reports))
	for i := range h.reports {
		candidates[i].complete = h.reports[i].CompleteFor(origin)
		for _, note := range h.reports[i].notes[origin] {
			switch c, err := fsm.OpenCheckpoint(h.doc, note); {
			case err != nil: // the origin did not sign it
			case !inCopy(c):
				candidates[i].missing = append(candidates[i].missing, lock{*c, note})
			case c.Size > largest.Size:
				largest = lock{*c, note}
			}
		}
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(len(a.missing), len(b.missing)) })
	var selected []lock
	if largest.note != nil {
		selected = append(selected, largest)
	}
	reports, complete := 0, 0
	for _, c := range candidates {
		if both := union(selected, c.missing); len(both) <= fsm.LocksTakenMax {
			selected, reports = both, reports+1
			if c.complete {
				complete++
			}
		}
	}
	if !h.enough(reports, complete) {
		return nil, false
	}
	for i := range selected {
		notes = append(notes, selected[i].note)
	}
	return notes, true
}

// union returns a new list with the checkpoints of a, and those of b that are not among them.
func union(a, b []lock) []lock {
	all := slices.Clone(a)
	for i := range b {
		if !slices.ContainsFunc(all, func(l lock) bool { return l.Checkpoint == b[i].Checkpoint }) {
			all = append(all, b[i])
		}
	}
	return all
}
