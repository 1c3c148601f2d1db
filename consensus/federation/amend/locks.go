package amend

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

// The handover of locks is this protocol's view change; fsm/attest_locks.go says why it is needed. After a region has
// adopted a document, it
//
//  1. publishes its locks in a report, like PBFT's VIEW-CHANGE message;
//  2. waits for a quorum of reports, and takes over their locks. There is no primary, so each region computes its own
//     NEW-VIEW.
//
// Step 2 can succeed for some origins and not for others. Those stay pending, and the step is repeated for them.
// Safety depends on this file, because the state machine cannot read the other regions' reports.

// progress says how far a region is with the handover to the document in force.
type progress struct {
	needsKeys bool     // the region takes no part until a document gives it new keys
	taken     bool     // it has done step 2 at least once
	pending   []string // origins whose locks it has not taken over; all other regions until taken is true
}

func (l Ledgers) readProgress(doc *federation.Document) (p progress, err error) {
	err = l.Read(l.Region, func(v *fsm.View) error {
		var err1, err2, err3 error
		p.needsKeys, err1 = v.NeedsKeys()
		p.taken, err2 = v.LocksTaken()
		p.pending, err3 = v.PendingOrigins()
		return errors.Join(err1, err2, err3)
	})
	if !p.taken {
		p.pending = slices.DeleteFunc(doc.RegionNames(), func(name string) bool { return name == l.Region })
	}
	return p, err
}

// handOver takes the next step of the handover to doc, if one is left. mayVote says whether the region may vote on a
// further document, and is valid even with an error. Pending origins do not prevent that, or an origin that forked
// could block its own removal.
func (d *Driver) handOver(ctx context.Context, raft Raft, doc *federation.Document) (mayVote bool, err error) {
	p, err := d.Ledgers.readProgress(doc)
	if err != nil {
		return false, err
	}

	d.pending.Store(int64(len(p.pending)))
	if p.needsKeys {
		return false, nil
	}
	if len(p.pending) > 0 {
		err = d.takeLocks(ctx, raft, doc, p)
	}
	return p.taken, err
}

// takeLocks proposes the region's report if it has none yet. Otherwise it takes over the locks on the pending origins,
// as far as it can.
func (d *Driver) takeLocks(ctx context.Context, raft Raft, doc *federation.Document, state progress) error {
	l := d.Ledgers
	if l.beganTogether(doc) {
		_, err := raft.Attest(ctx, fsm.EncodeTakeLocks(doc.Version, nil))
		return err
	}
	before, err := l.previous(doc)
	if err != nil {
		return fmt.Errorf("read the previous document: %w", err)
	}
	h := newHandover(before, doc)

	// 1. Report.
	own, err := query(l, l.Region, (*fsm.View).LockReport)
	if err != nil {
		return err
	}
	if own.Version < doc.Version && slices.Contains(h.reporters, l.Region) {
		return d.report(raft, doc)
	}

	// 2. Take over.
	if err := l.readReports(h); err != nil {
		return err
	}
	notes, stillPending := l.selectLocks(h, state.pending)
	if state.taken && len(stillPending) == len(state.pending) {
		return nil // the command would change nothing
	}
	if len(stillPending) > 0 {
		d.Log.Warn("this region does not vote for some regions until its mirrors of their ledgers contain the "+
			"checkpoints that others voted for; "+
			"if this lasts, such a region has signed two ledgers and must be readmitted", "regions", stillPending)
	}
	_, err = raft.Attest(ctx, fsm.EncodeTakeLocks(doc.Version, notes, stillPending...))
	return err
}

// report signs and proposes the region's report. The locks cannot change meanwhile, because the region does not vote
// before it has reported.
func (d *Driver) report(raft Raft, doc *federation.Document) error {
	digest, err := query(d.Ledgers, d.Ledgers.Region, func(v *fsm.View) ([32]byte, error) {
		return v.DueReport(doc.Version)
	})
	if err != nil {
		return err
	}

	key, err := d.CosignKey()
	if err != nil {
		return err
	}

	signature, err := key.Sign(doc.ReportText(digest))
	if err != nil {
		return err
	}

	return raft.StepDocument(&fsm.DocumentStep{
		Step: fsm.StepReport, Version: doc.Version, Report: digest,
		Endorsements: []federation.Endorsement{{Region: d.Ledgers.Region, Signature: signature}},
	}, nil)
}

// previous returns the version of the document before doc.
func (l Ledgers) previous(doc *federation.Document) (*federation.Document, error) {
	text, err := l.DocumentText(doc.Previous)
	if err != nil {
		return nil, err
	}
	return federation.Parse(text)
}

// beganTogether reports whether the federation was bootstrapped with this document, which may have a version above 1.
// If so, there are no locks to take over.
//
// It is enough that the ledgers of a quorum began with it. Had the regions chosen it, any quorum would include an
// honest one that committed to it. A region that joins also begins with the document, so all ledgers must have begun
// with it if the document has a new generation.
func (l Ledgers) beganTogether(doc *federation.Document) bool {
	began := 0
	needed := federation.DecisionQuorum(len(doc.Regions))
	for i := range doc.Regions {
		r := &doc.Regions[i]
		if r.Generation == doc.Version {
			needed = len(doc.Regions)
		}

		first, err := query(l, r.Name, func(v *fsm.View) (*fsm.Entry, error) { return v.Entry(0) })
		if err == nil && first.Outcome.Document == doc.Version {
			began++
		}
	}

	return began >= needed
}

// handover has the reports for the change from before to doc, as far as this node knows them.
type handover struct {
	before, doc *federation.Document
	reporters   []string // the regions whose reports count
	reports     []report
}

type report struct {
	fsm.LockReport
	notes map[string][][]byte // by origin; their signatures are not verified yet
}

// newHandover returns a handover without reports. The reporters are the regions that are in both documents with the
// same ledger. A region that leaves is not among them, because nobody follows its ledger any more.
func newHandover(before, doc *federation.Document) *handover {
	stay := slices.DeleteFunc(before.RegionNames(), func(name string) bool { return !before.SameLedger(doc, name) })
	if len(stay) == 1 {
		// The previous document had at most two regions, so it tolerated no Byzantine region. The one ledger that
		// continues has not forked.
		stay = nil
	}
	return &handover{before: before, doc: doc, reporters: stay}
}

// readReports adds the reports that this node has to h. It fails if there are too few.
func (l Ledgers) readReports(h *handover) error {
	for _, name := range h.reporters {
		// A region whose report cannot be read counts as silent.
		if r, err := query(l, name, (*fsm.View).LockReport); err == nil {
			h.add(r)
		}
	}

	complete := 0
	for i := range h.reports {
		if h.reports[i].Complete {
			complete++
		}
	}

	if !h.enough(len(h.reports), complete) {
		return fmt.Errorf("this node has the reports of %d of %d regions, and %d of them are complete",
			len(h.reports), len(h.reporters), complete)
	}
	return nil
}

// add adds a report if it is for this handover. An earlier report lacks the newest votes. A later one may lack the
// locks on an origin that has left since. Skipping it does no harm, because this region adopts the later document next.
func (h *handover) add(r fsm.LockReport) {
	if r.Version != h.doc.Version {
		return
	}

	notes := map[string][][]byte{}
	for _, note := range r.Notes {
		// Only a Byzantine region exceeds the limit, and safety does not depend on its report.
		if c, err := fsm.UnverifiedCheckpoint(note); err == nil && len(notes[c.Region()]) < fsm.LocksReportedMax {
			notes[c.Region()] = append(notes[c.Region()], note)
		}
	}

	h.reports = append(h.reports, report{r, notes})
}

// enough returns true if there is a quorum of reports, and f+1 of them are complete. Both numbers are those of the
// document with fewer regions, so the honest regions that stay can always reach them. In a handover to version v, that
// covers every certificate:
//
//   - For a certificate of v-1, the quorum includes an honest region that voted for it, and reported afterward.
//   - For an older one, one of the f+1 complete reports is honest, and has a lock that extends it.
func (h *handover) enough(reports, complete int) bool {
	if len(h.reporters) == 0 {
		return true
	}

	n := min(len(h.before.Regions), len(h.doc.Regions))
	return reports >= federation.DecisionQuorum(n) && complete > federation.FaultsTolerated(n)
}

// selectLocks returns the locks to take over on the given origins, and the origins that stay pending.
func (l Ledgers) selectLocks(h *handover, origins []string) (notes [][]byte, pending []string) {
	for _, origin := range origins {
		var selected [][]byte
		var ok bool

		// All comparisons use one view, because a mirror can be rebuilt from another fork at any time.
		err := l.Read(origin, func(v *fsm.View) error {
			if err := h.replacePruned(origin, v); err != nil {
				return err
			}

			selected, ok = h.locksOn(origin, func(c *checkpoint.Checkpoint) bool {
				root, err := v.Ledger().Root(c.Size)
				return err == nil && root == c.Root
			})
			return nil
		})
		if err != nil {
			// A mirror that cannot be read contains none of the checkpoints.
			selected, ok = h.locksOn(origin, func(*checkpoint.Checkpoint) bool { return false })
		}

		notes = append(notes, selected...)
		if !ok {
			pending = append(pending, origin)
		}
	}
	return notes, pending
}

// replacePruned replaces each reported checkpoint that is older than the mirror's hashes by the checkpoint of the
// mirror's certificate. That one is larger, so it extends every certificate that they protect. Otherwise each would
// fill a place for ever, like a fork.
func (h *handover) replacePruned(origin string, mirror *fsm.View) error {
	seal, certificate, err := mirror.NewestCertificate()
	if err != nil || seal == nil || seal.Origin != h.doc.Origin(origin) {
		return err
	}

	firstHash, err := mirror.Ledger().FirstHash()
	if err != nil {
		return err
	}

	for _, r := range h.reports {
		for i, note := range r.notes[origin] {
			if c, err := fsm.UnverifiedCheckpoint(note); err == nil && c.Size < firstHash {
				r.notes[origin][i] = fsm.CertifiedNote(certificate)
			}
		}
	}
	return nil
}

// lock is a reported checkpoint with a valid signature of its origin.
type lock struct {
	checkpoint.Checkpoint
	note []byte
}

// locksOn selects the locks to take over on an origin. They cover all locks of as many reports as [handover.enough]
// needs. ok is false if it finds no such set. inMirror reports whether this node's mirror of the origin's ledger
// contains a checkpoint.
//
// The result has [fsm.LocksTakenMax] places. All checkpoints in the mirror share one place, because the largest extends
// the others. Each checkpoint that the mirror lacks needs a place of its own. A report counts only if all its
// checkpoints have a place, and reports that need the fewest places go first. So once the mirror has caught up with an
// honest origin, all honest reports count, whatever the others contain.
func (h *handover) locksOn(origin string, inMirror func(*checkpoint.Checkpoint) bool) (notes [][]byte, ok bool) {
	if !h.before.SameLedger(h.doc, origin) {
		return nil, true // the ledger or its generation begins with this document, so nobody has voted for it before
	}

	type candidate struct {
		complete bool
		missing  []lock // the report's checkpoints that the mirror lacks
	}
	var largest lock // of the reported checkpoints that the mirror contains
	candidates := make([]candidate, len(h.reports))
	for i := range h.reports {
		candidates[i].complete = h.reports[i].CompleteFor(origin)
		for _, note := range h.reports[i].notes[origin] {
			switch c, err := fsm.OpenCheckpoint(h.doc, note); {
			case err != nil: // the origin did not sign it
			case !inMirror(c):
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

	reports := 0
	complete := 0
	for _, c := range candidates {
		if both := union(selected, c.missing); len(both) <= fsm.LocksTakenMax {
			selected = both
			reports++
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
