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
// This file enforces invariant 6 of docs/design/safety.md, because the state machine cannot read the other regions'
// reports.

// handoverProgress is how far a region has got with the handover to the active document.
type handoverProgress struct {
	needsKeys     bool     // the region takes no part until a document gives it new keys
	hasTakenLocks bool     // it has done step 2 at least once
	pending       []string // origins whose locks it has not taken over; all other regions until taken is true
}

// readProgress reads from this region's state how far it has got with the handover to doc.
func (l Ledgers) readProgress(doc *federation.Document) (p handoverProgress, err error) {
	err = l.Read(l.Region, func(v *fsm.View) error {
		var err1, err2, err3 error
		p.needsKeys, err1 = v.Documents().NeedsKeys()
		p.hasTakenLocks, err2 = v.Attestation().LocksTaken()
		p.pending, err3 = v.Attestation().PendingOrigins()
		return errors.Join(err1, err2, err3)
	})
	if !p.hasTakenLocks {
		p.pending = slices.DeleteFunc(doc.RegionNames(), func(name string) bool { return name == l.Region })
	}
	return p, err
}

// advanceHandover takes the next step of the handover to doc, if one is left. mayVote says whether the region may vote
// on a further document, and is valid even with an error.
func (d *Driver) advanceHandover(ctx context.Context, raft Raft, doc *federation.Document) (mayVote bool, err error) {
	progress, err := d.Ledgers.readProgress(doc)
	if err != nil {
		return false, err
	}

	d.pendingOrigins.Store(int64(len(progress.pending)))
	if progress.needsKeys {
		return false, nil
	}
	if len(progress.pending) > 0 {
		err = d.takeLocks(ctx, raft, doc, progress)
	}

	// Pending origins do not prevent voting. Otherwise, an origin that forked could block its own removal.
	return progress.hasTakenLocks, err
}

// takeLocks takes one step of the handover to doc. It proposes the region's report if that is missing. Otherwise, it
// proposes to extend the locks on as many pending origins as the other regions' reports allow.
func (d *Driver) takeLocks(ctx context.Context, raft Raft, doc *federation.Document, progress handoverProgress) error {
	ledgers := d.Ledgers
	ownReport, err := query(ledgers, ledgers.Region, readLockReport)
	if err != nil {
		return err
	}

	// A federation that was bootstrapped with doc has no locks to take over. Genesis entries are unsigned, so each
	// region first confirms its own with a signed, empty report.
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
	if h.isRestart, err = ledgers.isRestart(doc); err != nil {
		return err
	}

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

// proposeReport signs and proposes the region's report of its locks for doc. If a lock moves meanwhile, the step has no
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

// previousDocument returns the version of the document before doc.
func (l Ledgers) previousDocument(doc *federation.Document) (*federation.Document, error) {
	canonical, err := l.DocumentText(doc.Previous)
	if err != nil {
		return nil, err
	}
	return federation.Parse(canonical)
}

// documentsBefore returns the versions before doc that reports can refer to, latest first. It stops at the first one
// that cannot be read.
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

// isRestart reports whether this region adopted doc by a restart, which removes regions without a quorum; see
// "Restarts" in docs/design/safety.md.
func (l Ledgers) isRestart(doc *federation.Document) (restarted bool, err error) {
	err = l.Read(l.Region, func(v *fsm.View) error {
		return v.Documents().Adoptions(func(a *entry.Adoption) bool {
			if a.Version == doc.Version {
				restarted = a.Proof != nil && doc.LastRemoval == doc.Version
			}
			return a.Version > doc.Version
		})
	})
	return restarted, err
}

// wasBootstrappedWith reports whether the federation was bootstrapped with doc, which may have a version above 1. If
// so, there are no locks to take over. beginsWith decides whether one ledger began with that version.
//
// It is enough that the ledgers of a quorum began with it, including this region's. Had the regions chosen it by a
// vote, any quorum would include an honest region that committed to it.
func (l Ledgers) wasBootstrappedWith(doc *federation.Document, beginsWith func(v *fsm.View, version int64) bool) bool {
	began := 0
	needed := federation.DecisionQuorum(len(doc.Regions))
	for i := range doc.Regions {
		r := &doc.Regions[i]

		// A region that joins or is replaced also begins with the document, so a quorum proves nothing then.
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

// claimsBootstrap reports whether the genesis entry of the ledger in v names this version of the document. That entry
// is unsigned, so it may be forged.
func claimsBootstrap(v *fsm.View, version int64) bool {
	first, err := v.Entry(0)
	return err == nil && first.Outcome.Document == version
}

// provesBootstrap is like [claimsBootstrap], but also requires the region's signed report without any lock. A region
// that adopted the document later would report at least its own last seal.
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

// newHandover returns a handover without reports. The reporters are the regions that are in both documents with the
// same ledger. A region that leaves is not among them, because nobody follows its ledger any more.
func newHandover(before, doc *federation.Document) *handover {
	stay := slices.DeleteFunc(before.RegionNames(), func(name string) bool { return !before.SameLedger(doc, name) })
	if len(stay) == 1 {
		// Unless this is a restart, the previous document had at most two regions, so it tolerated no Byzantine region.
		// The one ledger that continues has not forked.
		stay = nil
	}
	return &handover{before: before, doc: doc, reporters: stay}
}

// readReports reads the reporters' lock reports from this node's ledgers, and adds them to h. It fails if there are too
// few.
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

// addReport adds r if it is a report for this handover, and otherwise ignores it.
func (h *handover) addReport(r attestation.LockReport) {
	// An earlier report lacks the latest votes. A later one may lack the locks on an origin that has left since.
	// Skipping that does no harm, because this region adopts the later document next.
	if r.Version != h.doc.Version {
		return
	}

	// The lost regions may have left the previous handover unfinished. Nothing is guaranteed for certificates from
	// before a restart, so the remaining regions only pass on the locks that they have.
	if h.isRestart {
		r.Complete = true
		r.Pending = nil
	}
	h.reports = append(h.reports, r)
}

// hasEnoughReports reports whether the number of reports is a quorum, and at least f+1 of them are complete. The quorum
// includes an honest signer of every certificate under the previous version, and the complete reports cover older
// certificates. See "Handing over locks" in docs/reference/protocol.md.
func (h *handover) hasEnoughReports(reports, complete int) bool {
	if len(h.reporters) == 0 {
		return true
	}

	// Use the document with fewer regions, so that the honest regions that stay can always reach both thresholds.
	n := min(len(h.before.Regions), len(h.doc.Regions))
	return reports >= federation.DecisionQuorum(n) && complete > federation.FaultsTolerated(n)
}

// hasSoundReport reports whether this many complete reports must include one that is honest and based on genuine
// reports. They have to outnumber the regions that may be Byzantine, plus those that retired keys may have deceived. If
// they don't, only the origin stays pending, so the region can still vote on documents.
//
// A handover that ends after those of a quorum can still be deceived. That quorum then rejects the fork; see the lemma
// in docs/design/safety.md.
func (h *handover) hasSoundReport(complete int) bool {
	if len(h.reporters) == 0 {
		return true
	}

	// In a late handover, as many regions may be Byzantine as the new document tolerates.
	faults := federation.FaultsTolerated(len(h.doc.Regions))

	joins := len(h.doc.Regions) > len(h.before.Regions)
	retiresKeys := h.doc.KeysSince() == h.doc.Version && !joins
	if !retiresKeys {
		return complete > faults
	}

	// A region that is replaced or readmitted counts as one of the faults, and does not report.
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

// selectLocks decides for each of origins how this region's lock must move to extend the reported ones. It returns the
// moves, and the origins that stay pending because too few reports can be proven.
func (l Ledgers) selectLocks(
	h *handover, origins []string,
) (moves []attestation.LockMove, pending []string, err error) {
	for _, origin := range origins {
		lock, err := l.lockOn(origin)
		if err != nil {
			return nil, nil, err
		}

		// A generation that begins with this document has no earlier certificates. Adopting the document locks its
		// kept entries, but a region whose ledger begins with the document has never adopted it.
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

// selectLock returns the move, with its consistency proof, after which this region's lock on origin extends the locks
// in enough reports. ok is false if this node cannot prove that for any move, which leaves the origin pending.
func (l Ledgers) selectLock(
	change *handover, origin string, lock checkpoint.TreeHead,
) (move attestation.LockMove, ok bool) {
	move.Origin = origin

	// Use one view for all comparisons, because a mirror can be rebuilt from another fork at any time.
	err := l.Read(origin, func(mirror *fsm.View) error {
		sealed, err := sealedSize(mirror, change.doc.Origin(origin))
		if err != nil {
			return err
		}
		if err := mirror.Contains(lock); err != nil {
			return err
		}

		move.To, ok = change.largestLock(origin, lock, func(reported checkpoint.TreeHead) bool {
			// An origin stops sealing while its seals wait for certificates. So a false report of later entries
			// would move the lock beyond all checkpoints that this region could ever vote for.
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

// lockByCertificate is the fallback for a region that lacks complete reports. It returns the larger of lock and the
// mirror's latest certificate, which are both in the mirror. ok is false unless that certificate was issued under doc.
// Its signers are then a quorum that has finished the handover, so it extends every earlier certificate.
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

	// The light client also accepts earlier versions with the same keys, whose signers may have handed over less.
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

// sealedSize returns the size of a mirror's latest seal, or 0 if it has none with this origin line.
func sealedSize(mirror *fsm.View, originLine string) (int64, error) {
	seal, err := mirror.LastSeal()
	if err != nil || seal == nil || seal.Origin != originLine {
		return 0, err
	}
	return seal.Size, nil
}

// largestLock returns the largest among lock, which is this region's lock on origin, and the reported locks that count.
// A report counts if it has no lock on origin, the same lock, or one that onLedger accepts. ok is false if too few
// reports count; see [handover.hasEnoughReports]. onLedger must report whether a tree head is provably on one ledger
// with lock and with all other heads that it accepts.
//
// An honest origin has only one ledger. So once the mirror has caught up, all honest reports count, whatever the others
// contain.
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
// for origin, and have stayed since. f is the largest among the versions since then. Without this rule, an origin that
// is pending in too many reports would stay pending under all later versions.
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
