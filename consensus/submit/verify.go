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

// startVerification queues the proofs of a submission for decoding and signature verification, after which its tool
// calls are analyzed. On an idle node, the caller verifies a few proofs itself. Otherwise, workers verify the proofs of
// several submissions together. They use fair queuing among sources, the senders: the one that has received the least
// work (servedCost) goes first, so that none can starve another.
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
		// Start level with the source that was served last. A source must not accumulate credit while it is idle, or it
		// could then starve the busy ones.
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

// isBatchDue reports whether the unverified proofs should be verified now. While they are too few to fill the next Raft
// entry, verifying them early gains nothing, and waiting makes the batch larger and cheaper per signature. The caller
// must hold mu.
func (q *Queue) isBatchDue() bool {
	if q.closed || q.unverifiedProofs >= batchProofsMax {
		return q.unverifiedProofs > 0
	}

	// Wait while a worker or proposeEntries runs, because either may change the result of isEntryDue. No wakeup is
	// lost: both check again when they finish, and so does [Queue.completeBatch].
	return q.unverifiedProofs > 0 && q.busyWorkers == 0 && !q.proposing && q.isEntryDue(q.unverifiedProofs)
}

// startWorkers divides the unverified proofs among the free verification workers, unless it is better to wait for a
// larger batch. The caller must hold mu.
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

// runWorker verifies the signatures of a batch of proofs, and then further batches until it is better to wait for more
// proofs. The caller must have counted it in busyWorkers.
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

// takeVerifyBatch removes up to size unverified proofs from the queue by fair queuing: each comes from the source, or
// sender, that has received the least work so far. Sources share a batch, except for those with debt, which have
// recently sent bad proofs. The caller must hold mu.
func (q *Queue) takeVerifyBatch(size int) []proofRef {
	now := time.Now()
	batch := make([]proofRef, 0, size)
	for len(batch) < size {
		skipDebtors := len(batch) > 0 // they must not join a batch that has proofs of others
		s := q.leastServedSource(now, skipDebtors)
		if s == nil {
			return batch
		}

		// This is the virtual time of fair queuing, at which a source starts after it was idle.
		q.lastServedCost = max(q.lastServedCost, s.servedCost)
		if s.currentDebt(now) == 0 {
			batch = q.takeProof(s, batch)
			continue
		}

		// Give a source with debt a small batch of its own, because one bad signature slows down the whole batch.
		for len(s.unverified) > 0 && len(batch) < min(size, suspectProofsMax) {
			batch = q.takeProof(s, batch)
		}

		// The batch is still empty if nobody waits for those proofs anymore, so that takeProof has dropped them.
		if len(batch) > 0 {
			return batch
		}
	}

	return batch
}

// leastServedSource returns the sender whose turn it is in fair queuing: among those with unverified proofs, the one
// that has received the least verification work. It returns nil if there is none. If skipDebtors is set, it ignores
// those with debt, which have recently sent bad proofs. The caller must hold mu.
func (q *Queue) leastServedSource(now time.Time, skipDebtors bool) (best *source) {
	for _, s := range q.activeSources {
		if (best == nil || s.servedCost < best.servedCost) && (!skipDebtors || s.currentDebt(now) == 0) {
			best = s
		}
	}
	return best
}

// takeProof removes the oldest unverified proof of a source, or sender, and appends it to batch. It adds the cost to
// the work that the source has received, for fair queuing. It drops the proof instead if its caller no longer waits.
// The caller must hold mu.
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

// verifyProofs decodes a batch, verifies its signatures, and decides which of its tool calls need analysis. For each
// proof, it stores either the envelope, which will be proposed, or a final result in the proof's submission: a
// rejection, or a receipt if its agent is throttled for exceeding its quota. The caller must not hold mu.
//
// This is the region's only check of these signatures: the other voters trust the leader
// (docs/design/reasons.md#a-region-verifies-each-signature-once).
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

			// Keep a large federation document out of the Raft log unless its sender may adopt it.
			if p.sub.document != nil && !q.mayAdopt(e) {
				p.sub.document = nil // the state machine denies the proof anyway
			}
		}
	}

	q.screenBatch(batch)
	q.finishVerifying(batch)
}

// mayAdopt reports whether a proof may take a new federation document with it into the Raft log. Such documents are
// large, so that is limited to adoptions and approvals by this region's operators, or by its key for disaster recovery.
func (q *Queue) mayAdopt(e *pci.Envelope) bool {
	bringsDocument := e.Payload.Action == action.FederationAdopt || e.Payload.Action == action.FederationApprove
	return bringsDocument && q.isFromOperator(e)
}

// isFromOperator reports whether a proof names the key of one of this region's operators, or its recovery key. The
// caller must have verified the signature.
func (q *Queue) isFromOperator(e *pci.Envelope) bool {
	doc := q.cfg.Access.Document()
	if doc == nil {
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

// finishVerifying counts the proofs of a verified batch that will not be proposed against their senders' rate limits.
// Once all proofs of a submission are verified, it queues it for the analysis of its tool calls.
func (q *Queue) finishVerifying(batch []proofRef) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, p := range batch {
		s := p.sub
		if s.envelopes[p.index] == nil {
			q.chargeOutcome(p, &s.outcomes[p.index])
		}

		// A bad signature makes the whole batch be verified again, so its sender moves back in the fair queue.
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
