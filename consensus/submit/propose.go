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

// inFlightEntriesMax is the most Raft entries that are being committed at the same time. A limit of 2 gave larger
// entries, which cost less on a busy machine. But with distant voters or large proofs, more entries are needed to use
// the network fully.
const inFlightEntriesMax = 8

const entryProofsThreshold = 128 // waiting proofs that always justify another Raft entry

// queueForEntry queues a verified submission for a Raft entry, or ends it if none of its proofs may be proposed. The
// caller must hold mu.
func (q *Queue) queueForEntry(s *submission) {
	if s.traces != nil {
		s.traces.verifyEnd = time.Now()
	}

	s.remaining = 0
	for _, e := range s.envelopes {
		if e != nil {
			s.remaining++
		}
	}

	if s.remaining == 0 {
		close(s.done)
		return
	}

	q.readyToPropose = append(q.readyToPropose, s)
	s.waitQueue = &q.readyToPropose
	q.maybeStartProposing()
}

// maybeStartProposing starts proposeEntries if a Raft entry is due and it is not running yet. The caller must hold mu.
func (q *Queue) maybeStartProposing() {
	if !q.proposing && q.shouldPropose() {
		q.proposing = true
		q.wg.Go(q.proposeEntries)
	}
}

// shouldPropose reports whether the verified proofs should go into a Raft entry now. The caller must hold mu.
func (q *Queue) shouldPropose() bool {
	return len(q.readyToPropose) > 0 && q.inFlightEntries < inFlightEntriesMax && q.isEntryDue(0)
}

// isEntryDue reports whether enough proofs are ready for a Raft entry. It counts the verified proofs, and as many more
// as the parameter unverified says. The caller must hold mu.
//
// If no entry is being committed, the next one is always due. Otherwise it needs half of the proofs that this node has
// admitted, or [entryProofsThreshold]. Waiting saves work, because for each entry every voter sends messages, syncs its
// log and commits its store.
func (q *Queue) isEntryDue(unverified int) bool {
	missing := min(q.admittedProofs/2, entryProofsThreshold) - unverified
	for i := 0; i < len(q.readyToPropose) && missing > 0; i++ {
		missing -= q.readyToPropose[i].remaining
	}
	return q.inFlightEntries == 0 || missing <= 0
}

// proposeEntries proposes Raft entries until too few proofs wait. Only one goroutine runs it, so proofs keep their
// order.
func (q *Queue) proposeEntries() {
	replica := q.cfg.Region()
	for {
		q.awaitPace()
		stamp, err := replica.Stamp(q.ctx)

		q.mu.Lock()
		if err != nil {
			q.failUnproposed(err)
		}

		batch := q.takeEntryBatch()
		if len(batch) == 0 {
			q.proposing = false
			q.startWorkers()
			q.mu.Unlock()
			return
		}

		q.inFlightEntries++
		q.mu.Unlock()

		command, decoded, analyses := encodeCommand(stamp, batch)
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

		awaitsCertificate := func(p proofRef) bool { return p.sub.awaitsCertificate }
		if q.cfg.SealAfterProposal != nil && slices.ContainsFunc(batch, awaitsCertificate) {
			q.cfg.SealAfterProposal()
		}
	}
}

// reportAppended passes the proofs that became ledger entries to Config.Appended. Their senders already have the
// response.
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

func attachmentsOf(batch []proofRef) [][]attachment.Attachment {
	attachments := make([][]attachment.Attachment, len(batch))
	for i, p := range batch {
		attachments[i] = p.sub.attachments[p.index]
	}
	return attachments
}

// failUnproposed fails all submissions that wait for a Raft entry. The caller must hold mu.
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

// takeEntryBatch removes the proofs of the next Raft entry from the queue: as many as fit, in order. A proof that
// adopts a document gets an entry of its own. The caller must hold mu.
func (q *Queue) takeEntryBatch() (batch []proofRef) {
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
				continue
			}
			size += len(e.Canonical()) + attachmentstore.ExtensionBytes(s.attachments[s.nextToPropose]) +
				s.tasks[s.nextToPropose].bytes
			tooManyBytes := len(batch) > 0 && size > fsm.BatchBytesMax
			if len(batch) == fsm.BatchProofsMax || tooManyBytes {
				return batch
			}
			batch = append(batch, proofRef{s, s.nextToPropose})
			s.sent = true
		}

		q.readyToPropose[0] = nil
		q.readyToPropose = q.readyToPropose[1:]
	}

	return batch
}

// completeBatch passes the result of a Raft entry to the submissions of its proofs.
func (q *Queue) completeBatch(batch []proofRef, result *fsm.Result, err error, took time.Duration) {
	if err == nil && len(result.Receipts) != len(batch) {
		err = region.UnknownOutcome(fmt.Errorf("%d receipts for %d proofs", len(result.Receipts), len(batch)))
	}
	if err == nil {
		q.cfg.Committed(len(batch), took)

		first := &result.Receipts[0]
		adopted := batch[0].sub.document != nil && first.Code == pci.Success && !first.Repeated
		if adopted {
			q.throttle.liftAll()
		}
	}

	pace := q.currentPace()
	q.mu.Lock()
	defer q.mu.Unlock()

	for i, p := range batch {
		// The source pays even if its caller has hung up.
		if err == nil {
			q.chargeOutcome(p, &Result{Receipt: result.Receipts[i]})
			q.throttle.observeReceipt(p.sub.envelopes[p.index], &result.Receipts[i])
			if result.Receipts[i].HasEntry && !result.Receipts[i].Repeated {
				q.chargePace(p, pace)
			}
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
