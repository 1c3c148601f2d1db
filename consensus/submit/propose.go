package submit

import (
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// inFlightEntriesMax limits the Raft entries that are being committed at the same time. A limit of 2 gave larger
// entries, which cost less on a busy machine. But with distant voters or large proofs, more entries are needed to use
// the network fully.
const inFlightEntriesMax = 8

const entryProofsThreshold = 128 // this many waiting proofs always justify another Raft entry

// queueForEntry queues a verified and analyzed submission for a Raft entry. If none of its proofs may be proposed, it
// finishes the submission instead. The caller must hold mu.
func (q *Queue) queueForEntry(s *submission) {
	if s.traces != nil {
		s.traces.verifyEnd = time.Now()
	}

	// A proof without an envelope already has its result, such as a rejection.
	s.remainingProofs = 0
	for _, e := range s.envelopes {
		if e != nil {
			s.remainingProofs++
		}
	}

	if s.remainingProofs == 0 {
		close(s.done)
		return
	}

	q.readyToPropose = append(q.readyToPropose, s)
	s.waitQueue = &q.readyToPropose // so that it is removed if its caller stops waiting
	q.maybeStartProposing()
}

// maybeStartProposing starts proposeEntries if a Raft entry is due and it is not already running. The caller must hold
// mu.
func (q *Queue) maybeStartProposing() {
	if !q.proposing && q.shouldPropose() {
		q.proposing = true
		q.wg.Go(q.proposeEntries)
	}
}

// shouldPropose reports whether the proofs in readyToPropose should go into a Raft entry now. The caller must hold mu.
func (q *Queue) shouldPropose() bool {
	return len(q.readyToPropose) > 0 && q.inFlightEntries < inFlightEntriesMax && q.isEntryDue(0)
}

// isEntryDue reports whether enough proofs are ready for a Raft entry. It counts the proofs in readyToPropose, plus the
// given number of unverified ones. The caller must hold mu.
//
// If no entry is in flight, the next one is always due. Otherwise it needs half of the proofs that this node has
// admitted, or [entryProofsThreshold]. Batching saves work, because for each entry every voter sends messages, syncs
// its log and commits its store.
func (q *Queue) isEntryDue(unverified int) bool {
	missing := min(q.admittedProofs/2, entryProofsThreshold) - unverified
	for i := 0; i < len(q.readyToPropose) && missing > 0; i++ {
		missing -= q.readyToPropose[i].remainingProofs
	}
	return q.inFlightEntries == 0 || missing <= 0
}

// proposeEntries proposes Raft entries until too few proofs are waiting or too many entries are in flight. It does not
// wait for their results, which go to [Queue.completeBatch]. Only one goroutine runs it, so proofs keep their order.
func (q *Queue) proposeEntries() {
	replica := q.cfg.Region()
	for {
		stamp, err := replica.Stamp(q.ctx) // the leader's timestamp for the entry
		diskErr := replica.CheckDiskSpace()

		q.mu.Lock()
		if err != nil {
			// This node may not propose now, for example because it is no longer the leader.
			q.failUnproposed(err)
		}

		batch := q.takeEntryBatch(stamp, diskErr)
		if len(batch) == 0 {
			q.proposing = false
			q.startWorkers() // signature verification waits while proposing is set; see isBatchDue
			q.mu.Unlock()
			return
		}

		q.inFlightEntries++
		q.mu.Unlock()

		command, decoded, analyses := encodeCommand(stamp, batch)
		wantsSeal := slices.ContainsFunc(batch, func(p proofRef) bool { return p.sub.tasks[p.index].wantsSeal })
		start := time.Now()
		replica.Propose(command, decoded, attachmentsOf(batch), func(result *fsm.Result, err error) {
			if q.cfg.Traces != nil {
				q.traceEntry(batch, start, replica.AppliedFrom(command), err)
			}
			q.completeBatch(batch, result, err, time.Since(start))
			if err == nil {
				q.reportAppended(decoded, analyses, result.Receipts)
			}
		})

		// If a client waits for other regions to certify its proof, propose a seal right behind it, which saves a Raft
		// round trip.
		if wantsSeal && q.cfg.SealAfterProposal != nil {
			q.cfg.SealAfterProposal()
		}
	}
}

// reportAppended passes the proofs that became new ledger entries to Config.Appended, for metrics. It skips resubmitted
// proofs, and those that were denied without an entry. It runs after their senders have been given the results.
func (q *Queue) reportAppended(proofs []*pci.Envelope, analyses []*outcome.Analysis, receipts []fsm.Receipt) {
	if q.cfg.Appended == nil || len(proofs) != len(receipts) {
		return
	}
	for i := range receipts {
		if r := &receipts[i]; r.HasEntry && !r.Repeated {
			q.cfg.Appended(proofs[i], analyses[i], r)
		}
	}
}

// encodeCommand returns the Raft command for a batch of proofs. If the batch is one proof that adopts a new federation
// document, the command carries that document too. It also returns the decoded proofs and the leader's analyses of
// their tool calls, in the same order.
func encodeCommand(
	stampMillis int64, batch []proofRef,
) (command []byte, decoded []*pci.Envelope, analyses []*outcome.Analysis) {
	canonical := make([][]byte, len(batch))
	decoded = make([]*pci.Envelope, len(batch))
	analyses = make([]*outcome.Analysis, len(batch))
	for i, p := range batch {
		decoded[i] = p.sub.envelopes[p.index]
		canonical[i] = decoded[i].Canonical()
		analyses[i] = p.sub.tasks[p.index].result
	}
	if document := batch[0].sub.document; document != nil {
		return fsm.EncodeAdopt(stampMillis, canonical[0], document), decoded, analyses
	}
	return fsm.EncodeProofs(stampMillis, canonical, analyses...), decoded, analyses
}

// attachmentsOf returns the attachments of each proof in a batch.
func attachmentsOf(batch []proofRef) [][]attachment.Attachment {
	attachments := make([][]attachment.Attachment, len(batch))
	for i, p := range batch {
		attachments[i] = p.sub.attachments[p.index]
	}
	return attachments
}

// failUnproposed fails all proofs that are waiting for a Raft entry with err. Proofs that were already proposed get
// their results from Raft. The caller must hold mu.
func (q *Queue) failUnproposed(err error) {
	for _, s := range q.readyToPropose {
		unsent := 0
		for _, e := range s.envelopes[s.nextToPropose:] {
			if e != nil {
				unsent++
			}
		}
		s.finishProofs(unsent, err)
	}
	q.readyToPropose = nil
}

// takeEntryBatch removes the proofs of the next Raft entry from readyToPropose: as many as fit, in order. A submission
// can span several entries. A proof that adopts a federation document is a different command, and gets an entry of its
// own. diskErr is the result of [Region.CheckDiskSpace]. It returns nil if it is better to wait for more proofs. The
// caller must hold mu.
func (q *Queue) takeEntryBatch(stampMillis int64, diskErr error) (batch []proofRef) {
	if !q.shouldPropose() {
		return nil
	}

	size := 0
	for len(q.readyToPropose) > 0 {
		s := q.readyToPropose[0]
		if len(batch) > 0 && (s.document != nil || batch[0].sub.document != nil) {
			return batch
		}

		for ; s.nextToPropose < len(s.envelopes); s.nextToPropose++ {
			e := s.envelopes[s.nextToPropose]
			if e == nil {
				continue // it already has its result, such as a rejection
			}

			if diskErr != nil && !q.mayUseReserve(e, stampMillis) {
				q.finishWithoutEntry(proofRef{s, s.nextToPropose}, diskErr)
				continue
			}

			// The Raft entry has the proof, its attachments, and the leader's analysis of its tool call.
			size += len(e.Canonical()) + attachmentstore.ExtensionBytes(s.attachments[s.nextToPropose]) +
				s.tasks[s.nextToPropose].bytes
			tooManyBytes := len(batch) > 0 && size > fsm.BatchBytesMax
			if len(batch) == fsm.BatchProofsMax || tooManyBytes {
				return batch
			}
			batch = append(batch, proofRef{s, s.nextToPropose})
			s.mayBeCommitted = true
		}

		q.readyToPropose[0] = nil
		q.readyToPropose = q.readyToPropose[1:]
	}

	return batch
}

// Limits on the operators' proofs that use the disk reserve.
const (
	reserveUsesMax   = 8    // Raft entries for one proof
	reserveProofsMax = 4096 // whose uses are remembered
)

// mayUseReserve reports whether a verified proof may be proposed although the disk is nearly full, and counts that use.
// It must be an operator's, and both current and new, because anybody who can read the ledger can replay an operator's
// proofs. The caller must hold mu.
func (q *Queue) mayUseReserve(e *pci.Envelope, stampMillis int64) bool {
	if !q.isFromOperator(e) || e.CheckTime(stampMillis, q.cfg.Access.Document().Thresholds()) != nil {
		return false
	}
	if _, err := q.cfg.Recorded(e.Digest()); err == nil {
		return false
	}

	// A proof that is rejected without an entry stays new, so a relay could fill the reserve with its copies.
	uses, _ := q.reserveUses.Get(e.Digest())
	q.reserveUses.Add(e.Digest(), uses+1)
	return uses < reserveUsesMax
}

// finishWithoutEntry fails a proof with diskErr, unless an operator retries one that is in the ledger. That gets its
// original receipt. The caller must hold mu.
func (q *Queue) finishWithoutEntry(p proofRef, diskErr error) {
	if e := p.sub.envelopes[p.index]; q.isFromOperator(e) {
		if first, err := q.cfg.Recorded(e.Digest()); err == nil {
			first.Repeated = true
			p.sub.outcomes[p.index].Receipt = first
			p.sub.finishProofs(1, nil)
			return
		}
	}

	p.sub.finishProofs(1, diskErr)
}

// completeBatch handles the result of a Raft entry. It passes each receipt, or the error, to the proof's submission,
// updates the rate limits, and starts any work that was waiting for this entry.
func (q *Queue) completeBatch(batch []proofRef, result *fsm.Result, err error, took time.Duration) {
	if err == nil && len(result.Receipts) != len(batch) {
		err = region.UnknownOutcome(fmt.Errorf("%d receipts for %d proofs", len(result.Receipts), len(batch)))
	}
	if err == nil {
		q.cfg.Committed(len(batch), took)

		// A new federation document may have raised the agents' quotas, so stop throttling those that exceeded them.
		first := &result.Receipts[0]
		adopted := batch[0].sub.document != nil && first.Code == pci.Success && !first.Repeated
		if adopted {
			q.throttle.liftAll()
		}
	}

	q.mu.Lock()
	defer q.mu.Unlock()

	for i, p := range batch {
		// Update the limits on the sender's wasted work, and on an agent over its quota.
		// Do so even if the caller has disconnected, which would otherwise evade them.
		if err == nil {
			q.chargeOutcome(p, &Result{Receipt: result.Receipts[i]})
			q.throttle.observeReceipt(p.sub.envelopes[p.index], &result.Receipts[i])
		}

		if p.sub.abandoned {
			continue
		}
		if err == nil {
			p.sub.outcomes[p.index].Receipt = result.Receipts[i]
		}
		p.sub.finishProofs(1, err)
	}

	q.inFlightEntries--
	q.maybeStartProposing()
	q.startWorkers()
}
