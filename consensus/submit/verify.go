package submit

import (
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
)

// Sizes of verification batches. A signature takes 62 µs alone and 24 µs in a batch of 64. But if one signature in a
// batch is bad, all of them are verified again, one by one.
const (
	batchProofsMax   = 64
	batchProofsMin   = 8  // splitting a smaller batch among cores costs more than it gains
	suspectProofsMax = 16 // largest batch of a source that recently sent bad proofs; see source.debt
	badSignatureCost = 3  // added to the proofCost of a bad signature
	bytesPerCostUnit = 4 << 10
)

// proofCost estimates the work to verify a proof: 1 for the signature, and 1 for each [bytesPerCostUnit].
func proofCost(raw []byte) float64 { return 1 + float64(len(raw))/bytesPerCostUnit }

// startVerification queues the proofs of a submission for decoding and signature verification, after which the
// submission goes on to analysis. On an idle node, the caller verifies a few proofs itself. Otherwise, workers verify
// the proofs of several submissions together. They use fair queuing: the source with the lowest servedCost goes first,
// so that no source can starve another.
func (q *Queue) startVerification(s *submission) {
	s.envelopes = make([]*pci.Envelope, len(s.raw))
	s.outcomes = make([]Result, len(s.raw))
	s.remainingProofs = len(s.raw)
	s.attachments = make([][]attachment.Attachment, len(s.raw))
	s.tasks = make([]analysisTask, len(s.raw))

	q.mu.Lock()
	idle := q.admittedProofs <= batchProofsMin && q.unverifiedProofs == 0 && q.busyWorkers < q.cfg.workers
	src := s.source
	if len(src.unverified) == 0 {
		// A source must not accumulate credit while it is idle, or it could then starve the busy ones.
		src.servedCost = max(src.servedCost, q.lastServedCost)
		q.activeSources = append(q.activeSources, src)
	}

	for i := range s.raw {
		src.unverified = append(src.unverified, proofRef{s, i})
	}

	q.unverifiedProofs += len(s.raw)
	if !idle {
		q.startWorkers()
		q.mu.Unlock()
		return
	}

	q.busyWorkers++
	batch := q.takeVerifyBatch(batchProofsMin)
	q.mu.Unlock()

	q.verifyProofs(batch)

	q.mu.Lock()
	defer q.mu.Unlock()

	q.busyWorkers--
	q.startWorkers()
}

// isBatchDue reports whether the unverified proofs should be verified now. While no Raft entry is due, verifying them
// early gains nothing, and waiting makes the batch larger. The caller must hold mu.
func (q *Queue) isBatchDue() bool {
	if q.closed || q.unverifiedProofs >= batchProofsMax {
		return q.unverifiedProofs > 0
	}

	// Wait while a worker or proposeEntries runs, because either may change the result of isEntryDue. No wakeup is
	// lost: both check again when they finish, and so does [Queue.completeBatch].
	return q.unverifiedProofs > 0 && q.busyWorkers == 0 && !q.proposing && q.isEntryDue(q.unverifiedProofs)
}

// startWorkers divides the unverified proofs among the free workers, if a batch is due. The caller must hold mu.
func (q *Queue) startWorkers() {
	if q.busyWorkers == q.cfg.workers || !q.isBatchDue() {
		return
	}

	size := q.batchSize()
	for q.unverifiedProofs > 0 && q.busyWorkers < q.cfg.workers {
		batch := q.takeVerifyBatch(size)
		q.busyWorkers++
		q.wg.Go(func() { q.runWorker(batch) })
	}
}

// batchSize returns the batch size that spreads the unverified proofs evenly over all workers, within the limits. The
// caller must hold mu.
func (q *Queue) batchSize() int {
	return min(max((q.unverifiedProofs+q.cfg.workers-1)/q.cfg.workers, batchProofsMin), batchProofsMax)
}

// runWorker verifies a batch, and then more batches for as long as they are due. The caller must have counted it in
// busyWorkers.
func (q *Queue) runWorker(batch []proofRef) {
	for due := true; due; {
		q.verifyProofs(batch)
		q.mu.Lock()
		q.busyWorkers--
		due = q.isBatchDue()
		if due {
			batch = q.takeVerifyBatch(q.batchSize())
			q.busyWorkers++
		}
		q.mu.Unlock()
	}
}

// takeVerifyBatch removes up to size unverified proofs from the queue, each from the least served source. Sources share
// a batch, except for those with debt. The caller must hold mu.
func (q *Queue) takeVerifyBatch(size int) []proofRef {
	now := time.Now()
	batch := make([]proofRef, 0, size)
	for len(batch) < size {
		s := q.leastServedSource(now, len(batch) > 0)
		if s == nil {
			return batch
		}

		q.lastServedCost = max(q.lastServedCost, s.servedCost)
		if s.currentDebt(now) == 0 {
			batch = q.takeProof(s, batch)
			continue
		}

		// This source has recently sent bad proofs. Give it a small batch of its own, because one bad signature slows
		// down the whole batch.
		for len(s.unverified) > 0 && len(batch) < min(size, suspectProofsMax) {
			batch = q.takeProof(s, batch)
		}

		// The batch is still empty if all those proofs were abandoned.
		if len(batch) > 0 {
			return batch
		}
	}

	return batch
}

// leastServedSource returns the source with the lowest servedCost among those with unverified proofs, or nil. If
// skipDebtors is set, it ignores sources with debt. The caller must hold mu.
func (q *Queue) leastServedSource(now time.Time, skipDebtors bool) (best *source) {
	for _, s := range q.activeSources {
		if (best == nil || s.servedCost < best.servedCost) && (!skipDebtors || s.currentDebt(now) == 0) {
			best = s
		}
	}
	return best
}

// takeProof removes a source's oldest unverified proof, appends it to batch, and adds its cost to the source. It drops
// the proof instead if its submission was abandoned. The caller must hold mu.
func (q *Queue) takeProof(s *source, batch []proofRef) []proofRef {
	p := s.unverified[0]
	s.unverified[0] = proofRef{}
	s.unverified = s.unverified[1:]
	q.unverifiedProofs--
	if !p.sub.abandoned {
		batch = append(batch, p)
		s.servedCost += proofCost(p.sub.raw[p.index])
	}
	if len(s.unverified) == 0 {
		s.unverified = nil
		q.activeSources = slices.DeleteFunc(q.activeSources, func(o *source) bool { return o == s })
	}
	return batch
}

// verifyProofs decodes a batch, verifies its signatures, and screens its tool calls for analysis. For each proof, it
// stores either the envelope, which will be proposed, or a final result in the proof's submission. The caller must not
// hold mu.
//
// This is the region's only check of these signatures: the other voters trust the leader (decision 0008).
func (q *Queue) verifyProofs(batch []proofRef) {
	envelopes := make([]*pci.Envelope, 0, len(batch))
	decoded := make([]proofRef, 0, len(batch))
	for _, p := range batch {
		e, attachments, err := p.sub.decodeCache.Open(p.sub.raw[p.index])
		if err == nil && e.Payload.Action == action.MemoryStore {
			err = memory.CheckAttachments(attachments)
		}
		if err != nil {
			p.sub.outcomes[p.index].Reject = toReject(err)
			continue
		}

		p.sub.attachments[p.index] = attachments
		envelopes = append(envelopes, e)
		decoded = append(decoded, p)
	}

	if len(envelopes) > 0 {
		for i, err := range q.verifyBatch(envelopes) {
			p := decoded[i]
			e := envelopes[i]
			if err != nil {
				p.sub.outcomes[p.index].Reject = toReject(err)
			} else if throttled := q.applyThrottle(e, &p.sub.outcomes[p.index].Receipt); !throttled {
				p.sub.envelopes[p.index] = e
			}
			if p.sub.document != nil && !q.mayAdopt(e) {
				p.sub.document = nil // the state machine denies the proof anyway
			}
		}
	}

	q.screenBatch(batch)
	q.finishVerifying(batch)
}

// mayAdopt reports whether a proof may take a federation document with it into the Raft log. Documents are large, so
// that is limited to adoptions and approvals by this region's operators or its recovery key.
func (q *Queue) mayAdopt(e *pci.Envelope) bool {
	doc := q.cfg.Access.Document()
	bringsDocument := e.Payload.Action == action.FederationAdopt || e.Payload.Action == action.FederationApprove
	if doc == nil || !bringsDocument {
		return false
	}
	r, ok := doc.Region(q.cfg.Access.Region())
	return ok && (r.IsOperator(e.Sender.PublicKey) || r.IsRecoveryKey(e.Sender.PublicKey))
}

// toReject returns the [*pci.Reject] in err, or else a rejection for an internal error.
func toReject(err error) *pci.Reject {
	if r, ok := errors.AsType[*pci.Reject](err); ok {
		return r
	}
	return &pci.Reject{Code: pci.RejectInternalError, Detail: "the proof could not be verified; submit it again"}
}

// finishVerifying charges the sources of a verified batch for the proofs that will not be proposed. It queues a
// submission for analysis once all its proofs are verified.
func (q *Queue) finishVerifying(batch []proofRef) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, p := range batch {
		s := p.sub
		if s.envelopes[p.index] == nil {
			q.chargeOutcome(p, &s.outcomes[p.index])
		}
		if r := s.outcomes[p.index].Reject; r != nil && r.Code == pci.RejectSignature {
			s.source.servedCost += badSignatureCost
		}

		s.remainingProofs--
		if s.remainingProofs == 0 && !s.abandoned {
			s.verified = true
			q.queueForAnalysis(s)
		}
	}
}
