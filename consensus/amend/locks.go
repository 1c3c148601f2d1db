package amend

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// The handover of locks is this protocol's view change; fsm/attestation/handover.go says why it is needed. After a
// region has adopted a document, it
//
//  1. publishes its locks in a report, like PBFT's VIEW-CHANGE message;
//  2. waits for a quorum of reports, and takes over their locks. There is no primary, so each region computes its own
//     NEW-VIEW.
//
// Step 2 can succeed for some origins and not for others. Those stay pending, and the step is repeated for them.
// This file enforces invariant 6 of docs/spec/safety.md, because the state machine cannot read the other regions'
// reports.

// handoverProgress is how far a region has got with the handover to the active document.
type handoverProgress struct {
	needsKeys     bool     // the region takes no part until a document gives it new keys
	hasTakenLocks bool     // it has done step 2 at least once
	pending       []string // origins whose locks it has not taken over; all other regions until taken is true
}

// readProgress reads from this region's state how far it has got with the handover to the federation document doc. In a
// handover, it takes over the other regions' locks. Until it has done so for a region, that one is pending, and gets no
// cosignatures.
func (l Ledgers) readProgress(doc *federation.Document) (p handoverProgress, err error) {
	err = l.Read(l.Region, func(v *fsm.View) error {
		var err1, err2, err3 error
		p.needsKeys, err1 = v.Documents().NeedsKeys()
		p.hasTakenLocks, err2 = v.Attestation().HandoverDone()
		p.pending, err3 = v.Attestation().PendingOrigins()
		return errors.Join(err1, err2, err3)
	})
	if !p.hasTakenLocks {
		p.pending = slices.DeleteFunc(doc.RegionNames(), func(name string) bool { return name == l.Region })
	}
	return p, err
}

// advanceHandover takes the next step of the handover to the federation document doc, if one is left. In a handover,
// this region takes over the other regions' locks. mayVote says whether the region may vote on a further document, and
// is valid even with an error.
func (d *Driver) advanceHandover(ctx context.Context, raft Raft, doc *federation.Document) (mayVote bool, err error) {
	progress, err := d.Ledgers.readProgress(doc)
	if err != nil {
		return false, err
	}

	// A recovered region takes no part until a document gives it new keys.
	if progress.needsKeys {
		return false, nil
	}
	if len(progress.pending) > 0 {
		err = d.takeLocks(ctx, raft, doc, progress)
	}

	// Ledgers whose locks are still pending do not prevent voting. Otherwise, a region that forked its ledger could
	// block its own removal.
	return progress.hasTakenLocks, err
}

// takeLocks takes one step of the handover, which follows the adoption of the federation document doc like a view
// change in PBFT. Each region reports its locks: for each other region (origin), a tree head that covers all it has
// cosigned of that ledger. takeLocks proposes this region's report if that is missing. Otherwise, it proposes to extend
// the region's locks to the reported ones, for as many of the pending origins as it can prove.
func (d *Driver) takeLocks(ctx context.Context, raft Raft, doc *federation.Document, progress handoverProgress) error {
	ledgers := d.Ledgers
	ownReport, err := query(ledgers, ledgers.Region, readLockReport)
	if err != nil {
		return err
	}

	// A federation that was bootstrapped with doc has no locks to take over. A ledger's first entry says so, but is
	// unsigned, so each region first confirms its own with a signed, empty report.
	if ledgers.wasBootstrappedWith(doc, claimsBootstrap) && ownReport.Version < doc.Version {
		return d.proposeReport(raft, doc)
	}
	if ledgers.wasBootstrappedWith(doc, provesBootstrap) {
		_, err := raft.Attest(ctx, fsm.EncodeTakeLocks(doc.Version, nil))
		return err
	}

	before, err := ledgers.previousDocument(doc)
	if err != nil {
		return fmt.Errorf("read the previous federation document: %w", err)
	}
	h := newHandover(before, doc)
	h.isRestart = doc.LastRestart == doc.Version

	// 1. Report.
	if ownReport.Version < doc.Version && slices.Contains(h.reporters, ledgers.Region) {
		return d.proposeReport(raft, doc)
	}

	// 2. Take over.
	if err := ledgers.readReports(h); err != nil {
		return err
	}
	h.olderDocuments = ledgers.documentsBefore(before)

	moves, stillPending, err := ledgers.selectLocks(h, progress.pending)
	if err != nil {
		return err
	}
	if progress.hasTakenLocks && len(stillPending) == len(progress.pending) {
		return nil // the command would change nothing
	}
	if len(stillPending) > 0 {
		d.Log.Warn("not voting for some regions until the local mirrors of their ledgers include the checkpoints "+
			"that other regions voted for; if this persists, see the runbook \"A region is pending\"",
			"regions", stillPending)
	}
	_, err = raft.Attest(ctx, fsm.EncodeTakeLocks(doc.Version, moves, stillPending...))
	return err
}

// proposeReport signs and proposes the region's report for the new federation document doc. The report lists its locks
// for the other regions to take over. If a lock moves meanwhile, the signed digest no longer matches, the step has no
// effect, and the next poll repeats it.
func (d *Driver) proposeReport(raft Raft, doc *federation.Document) error {
	digest, err := query(d.Ledgers, d.Ledgers.Region, func(v *fsm.View) ([32]byte, error) {
		return v.NextLockReportDigest(doc.Version)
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

	return raft.StepDocument(&entry.DocumentStep{
		Step: entry.StepReport, Version: doc.Version, Report: digest,
		Endorsements: []federation.Endorsement{{Region: d.Ledgers.Region, Signature: signature}},
	}, nil)
}

// previousDocument returns the version of the federation document before doc.
func (l Ledgers) previousDocument(doc *federation.Document) (*federation.Document, error) {
	canonical, err := l.DocumentText(doc.Previous)
	if err != nil {
		return nil, err
	}
	return federation.Parse(canonical)
}

// documentsBefore returns the versions of the federation document before doc, latest first. It goes back only as far as
// a region's report lists its past handovers, and stops at the first version that cannot be read.
func (l Ledgers) documentsBefore(doc *federation.Document) (earlier []*federation.Document) {
	for range attestation.PastHandoversMax {
		var err error
		if doc, err = l.previousDocument(doc); err != nil {
			break
		}
		earlier = append(earlier, doc)
	}
	return earlier
}

// wasBootstrappedWith reports whether the federation was bootstrapped with the federation document doc, which may have
// a version above 1. If so, nothing was cosigned before it, and there is nothing to hand over. beginsWith decides
// whether one ledger began with that version.
//
// It is enough that the ledgers of a quorum began with it, including this region's. Had the regions chosen it by a
// vote, any quorum would include an honest region that committed to it.
func (l Ledgers) wasBootstrappedWith(doc *federation.Document, beginsWith func(v *fsm.View, version int64) bool) bool {
	began := 0
	needed := federation.DecisionQuorum(len(doc.Regions))
	for i := range doc.Regions {
		r := &doc.Regions[i]

		// Generation is the version in which a region joined or was replaced. Its ledger begins with that document even
		// without a bootstrap, so a quorum proves nothing then.
		if r.Generation == doc.Version {
			needed = len(doc.Regions)
		}

		begins, err := queryVerified(l, doc, r.Name, func(v *fsm.View) (bool, error) {
			return beginsWith(v, doc.Version), nil
		})
		if err == nil && begins {
			began++
		} else if r.Name == l.Region {
			return false
		}
	}

	return began >= needed
}

// claimsBootstrap reports whether the first entry of the ledger in v names this version of the federation document.
// That entry is unsigned, so it may be forged.
func claimsBootstrap(v *fsm.View, version int64) bool {
	first, err := v.Entry(0)
	return err == nil && first.Outcome.Document == version
}

// provesBootstrap reports whether the ledger in v began with this version of the federation document, and its region
// has confirmed that with a signed report that lists no lock. A region that adopted the document later would report at
// least its own last checkpoint.
func provesBootstrap(v *fsm.View, version int64) bool {
	report, err := v.Documents().LockReport()
	isEmpty := err == nil && report.Version == version && len(report.Locks) == 0
	return isEmpty && claimsBootstrap(v, version)
}

// handover holds the lock reports that this node knows for the change from the document before to doc.
type handover struct {
	before, doc    *federation.Document
	reporters      []string // the regions whose reports count
	reports        []attestation.LockReport
	olderDocuments []*federation.Document // the versions that precede before, latest first
	isRestart      bool                   // doc was adopted by a restart, so the guarantee begins anew
}

// newHandover returns the handover for the change from the federation document before to doc, still without the reports
// in which regions say what they have cosigned. The reporters are the regions that are in both documents with the same
// ledger. A region that leaves is not among them, because nobody follows its ledger any more.
func newHandover(before, doc *federation.Document) *handover {
	stay := slices.DeleteFunc(before.RegionNames(), func(name string) bool { return !before.SameLedger(doc, name) })
	if len(stay) == 1 {
		// No reports are needed. Unless operators have removed lost regions without a quorum (a restart), the previous
		// document had at most two regions, so it tolerated no Byzantine one. The one ledger that continues has not
		// forked.
		stay = nil
	}
	return &handover{before: before, doc: doc, reporters: stay}
}

// readReports adds to h the reports in which the regions list their locks. It reads them from this node's copies of
// their ledgers. It fails if there are too few, or if too few are complete: from a region that had also finished the
// previous handover.
func (l Ledgers) readReports(h *handover) error {
	for _, name := range h.reporters {
		// A region whose report cannot be read counts as silent.
		if r, err := queryVerified(l, h.doc, name, readLockReport); err == nil {
			h.addReport(r)
		}
	}

	complete := 0
	for i := range h.reports {
		if h.reports[i].Complete {
			complete++
		}
	}

	if !h.hasEnoughReports(len(h.reports), complete) {
		return fmt.Errorf("received reports from %d of %d regions, and %d of them are complete",
			len(h.reports), len(h.reporters), complete)
	}
	return nil
}

// addReport adds r, a region's report of its locks, if it was made for this handover's version of the federation
// document. Otherwise, it ignores r.
func (h *handover) addReport(r attestation.LockReport) {
	// An earlier report lacks the latest cosignatures. A later one may lack the locks on a region that has left since.
	// Skipping that does no harm, because this region adopts the later document next.
	if r.Version != h.doc.Version {
		return
	}

	// In a restart, operators have removed lost regions without a quorum, so the previous handover may never have
	// finished. Nothing is guaranteed for certificates from before a restart, so treat the report as if it had.
	if h.isRestart {
		r.Complete = true
		r.Pending = nil
	}
	h.reports = append(h.reports, r)
}

// hasEnoughReports reports whether enough regions have reported what they cosigned before the federation document
// changed. That takes a quorum, which includes an honest signer of every certificate under the previous version. To
// cover older certificates, f+1 of the reports must be complete: from regions that had finished the previous handover
// too. See "Handing over locks" in docs/spec/attestation.md.
func (h *handover) hasEnoughReports(reports, complete int) bool {
	if len(h.reporters) == 0 {
		return true // no reports are needed if only one region stays
	}

	// Use the document with fewer regions, so that the honest regions that stay can always reach both thresholds.
	n := min(len(h.before.Regions), len(h.doc.Regions))
	return reports >= federation.DecisionQuorum(n) && complete > federation.FaultsTolerated(n)
}

// hasSoundReport reports whether this many complete reports must include one that is honest and not deceived. A
// region's report says what it has cosigned, and is complete if the region has also taken over the reports from the
// previous change of the federation document. Retired keys can forge those earlier reports. So the complete ones must
// outnumber the regions that may be Byzantine, plus those that may have been deceived.
//
// A region that finishes its handover after a quorum has can still be deceived. That quorum then rejects the fork; see
// the lemma in docs/spec/safety.md.
func (h *handover) hasSoundReport(complete int) bool {
	if len(h.reporters) == 0 {
		return true // no reports are needed if only one region stays
	}

	// In a late handover, as many regions may be Byzantine as the new document tolerates.
	faults := federation.FaultsTolerated(len(h.doc.Regions))

	// KeysSince is the version that last changed the regions or their keys. Adding a region retires no key.
	joins := len(h.doc.Regions) > len(h.before.Regions)
	retiresKeys := h.doc.KeysSince() == h.doc.Version && !joins
	if !retiresKeys {
		return complete > faults
	}

	// A region that this version replaces or readmits, which starts its next generation, counts as one of the faults,
	// and does not report.
	byzantine := faults
	isNew := func(r federation.Region) bool { return r.Generation == h.doc.Version }
	if slices.ContainsFunc(h.doc.Regions, isNew) {
		byzantine = max(0, faults-1)
	}

	// Retired keys may leak once a quorum has adopted the document, and add up with those of earlier changes. The other
	// f honest regions can then finish the previous handover with forged reports, and mark their own reports as
	// complete.
	deceived := faults
	return complete > byzantine+deceived
}

// selectLocks decides for each region in origins how this region's lock on it must move. The lock must cover the locks
// that the other regions have reported. selectLocks returns the moves, and the origins that stay pending because too
// few reports can be proven.
func (l Ledgers) selectLocks(
	h *handover, origins []string,
) (moves []attestation.LockMove, pending []string, err error) {
	for _, origin := range origins {
		lock, err := l.lockOn(origin)
		if err != nil {
			return nil, nil, err
		}

		// An origin that joins or is readmitted with this document has no earlier certificates to protect. Its lock is
		// the prefix of its old ledger that it keeps. Adopting the document sets that lock, but this region has never
		// adopted it if its own ledger begins with the document.
		if !h.before.SameLedger(h.doc, origin) {
			if region, _ := h.doc.Region(origin); lock.Size == 0 && region.Keeps.Entries > 0 {
				moves = append(moves, attestation.LockMove{Origin: origin, To: checkpoint.KeptHead(region.Keeps)})
			}
			continue
		}

		move, ok := l.selectLock(h, origin, lock)
		switch {
		case !ok:
			pending = append(pending, origin)
		case move.To != lock:
			moves = append(moves, move)
		}
	}
	return moves, pending, nil
}

// selectLock decides how to move lock, so that it extends the locks in enough of the other regions' reports. It returns
// the move with a consistency proof from the mirror. ok is false if it cannot prove any such move, and the origin then
// gets no cosignatures for now.
func (l Ledgers) selectLock(
	change *handover, origin string, lock checkpoint.TreeHead,
) (move attestation.LockMove, ok bool) {
	move.Origin = origin

	// Use one view for all comparisons, because a mirror can be rebuilt from another fork at any time.
	err := l.Read(origin, func(mirror *fsm.View) error {
		sealed, err := sealedSize(mirror, change.doc.OriginLine(origin))
		if err != nil {
			return err
		}
		if err := mirror.Contains(lock); err != nil {
			return err
		}

		move.To, ok = change.largestLock(origin, lock, func(reported checkpoint.TreeHead) bool {
			// Ignore a lock beyond the origin's latest checkpoint (sealed). An origin creates no more checkpoints while
			// its earlier ones wait for certificates, so a false report could move the lock beyond all that this region
			// could ever cosign.
			return reported.Size <= max(sealed, lock.Size) && mirror.Contains(reported) == nil
		})
		if !ok {
			move.To, ok = lockByCertificate(mirror, change.doc, lock)
		}
		move.Proof, err = mirror.ProveConsistent(lock, move.To)
		return err
	})
	if err != nil {
		// Without a mirror that contains the lock, only reports of the same lock or of none count.
		move.To, ok = change.largestLock(origin, lock, func(checkpoint.TreeHead) bool { return false })
	}
	return move, ok
}

// lockByCertificate advances lock if too few regions have reported theirs after a change of the federation document. It
// returns the larger of lock and the latest certificate in mirror, which contains both. ok is false unless that
// certificate was issued under doc. Its signers are then a quorum that has taken over the reported locks, so it extends
// every earlier certificate.
func lockByCertificate(
	mirror *fsm.View, doc *federation.Document, lock checkpoint.TreeHead,
) (_ checkpoint.TreeHead, ok bool) {
	_, note, err := mirror.LatestCertificate()
	if err != nil {
		return lock, false
	}
	verified, err := certificate.NewClient(doc).Verify(note)
	if err != nil {
		return lock, false
	}

	// The light client also accepts earlier versions with the same keys, whose signers need not have taken over the
	// locks under doc.
	point := verified.Checkpoint()
	certified := checkpoint.HeadOf(&point)
	if point.Document != doc.Version || mirror.Contains(certified) != nil {
		return lock, false
	}

	if certified.Size > lock.Size {
		return certified, true
	}
	return lock, true
}

// sealedSize returns the size of the latest checkpoint in mirror. It returns 0 if there is none, or if it is from
// before a recovery of that region, which changes the ledger's name, originLine.
func sealedSize(mirror *fsm.View, originLine string) (int64, error) {
	unsigned, err := mirror.LastCheckpoint()
	if err != nil || unsigned == nil || unsigned.OriginLine != originLine {
		return 0, err
	}
	return unsigned.Size, nil
}

// largestLock returns the largest among lock and the locks that the regions have reported for it. A report counts only
// if it has no lock on origin, the same lock, or one that onLedger accepts. ok is false if too few reports count.
// onLedger must report whether a tree head is provably on one ledger with lock and with all other heads that it
// accepts.
//
// An honest origin has only one ledger. So once this node's copy has caught up, all honest reports count, whatever the
// others contain.
func (h *handover) largestLock(
	origin string, lock checkpoint.TreeHead, onLedger func(checkpoint.TreeHead) bool,
) (largest checkpoint.TreeHead, ok bool) {
	largest = lock
	complete := 0
	var counted []*attestation.LockReport
	for i := range h.reports {
		reported := h.reports[i].Locks[origin]
		counts := reported.Size == 0 || reported == lock || onLedger(reported)
		if !counts {
			continue
		}

		counted = append(counted, &h.reports[i])

		// A complete report also covers the locks from before the previous change of the federation document.
		if h.reports[i].CompleteFor(origin) {
			complete++
		}
		if reported.Size > largest.Size {
			largest = reported
		}
	}

	reliesOnPrevious := h.hasEnoughReports(len(counted), complete) && h.hasSoundReport(complete)
	return largest, reliesOnPrevious || h.canRelyOnEarlierHandover(origin, counted)
}

// canRelyOnEarlierHandover reports whether 2f+1 of the reports are from regions that finished the same earlier handover
// for origin, and have stayed since. f is the largest number of tolerated faults among the versions since then. In a
// handover, which follows each change of the federation document, the regions take over each other's locks. Without
// this rule, an origin for which too many regions missed the previous handover would never get cosignatures again.
//
// At most f of these regions are Byzantine, and at most f were given forged reports in that handover. So one of them
// has the locks from before it. They also include an honest member of every later quorum. All must have finished the
// same handover, because forged reports can reach different regions in each one.
func (h *handover) canRelyOnEarlierHandover(origin string, reports []*attestation.LockReport) bool {
	regions := max(len(h.doc.Regions), len(h.before.Regions))
	for _, base := range h.olderDocuments {
		regions = max(regions, len(base.Regions))

		finished := 0
		for _, r := range reports {
			if base.SameLedger(h.doc, r.Region) && r.Finished(base.Version, origin) {
				finished++
			}
		}
		if finished > 2*federation.FaultsTolerated(regions) {
			return true
		}
	}
	return false
}

// readLockReport returns the latest lock report in the ledger in v.
func readLockReport(v *fsm.View) (attestation.LockReport, error) { return v.Documents().LockReport() }
