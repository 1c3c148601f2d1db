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

// Sizes of batches. A signature takes 62 µs alone and 24 µs in a batch of 64. But if one signature in a batch is bad,
// all of them are verified again, one by one.
const (
	batchProofsMax   = 64
	batchProofsMin   = 8  // splitting a smaller batch among cores costs more than it gains
	suspectProofsMax = 16 // largest batch of a source that recently sent bad proofs; see source.debt
	badCost          = 3  // additional cost of a bad signature
	costBytes        = 4 << 10
)

// cost estimates the work to verify a proof: 1 for the signature, and 1 for each costBytes. It is added to
// source.served.
func cost(raw []byte) float64 { return 1 + float64(len(raw))/costBytes }

// verify decodes and verifies the proofs of a submission, and then queues it for analysis. On an idle node, the
// caller verifies a few proofs itself. Otherwise they wait for a worker, which verifies proofs of several submissions
// together. The source with the lowest cost is served first, so that no source can starve another.
func (q *Queue) verify(s *submission) {
	s.envelopes = make([]*pci.Envelope, len(s.raw))
	s.outcomes = make([]Result, len(s.raw))
	s.left = len(s.raw)
	s.texts = make([][]attachment.Attachment, len(s.raw))
	s.tasks = make([]task, len(s.raw))

	q.mu.Lock()
	idle := q.proofs <= batchProofsMin && q.waiting == 0 && q.busy < q.cfg.workers
	from := s.source
	if len(from.waiting) == 0 {
		// An idle source must not save up a lead over busy ones.
		from.served = max(from.served, q.servedFloor)
		q.ready = append(q.ready, from)
	}

	for i := range s.raw {
		from.waiting = append(from.waiting, proof{s, i})
	}

	q.waiting += len(s.raw)
	if !idle {
		q.startWorkers()
		q.mu.Unlock()
		return
	}

	q.busy++
	batch := q.nextBatch(batchProofsMin)
	q.mu.Unlock()

	q.verifyProofs(batch)

	q.mu.Lock()
	defer q.mu.Unlock()

	q.busy--
	q.startWorkers()
}

// batchDue reports whether the waiting proofs should be verified now. While no Raft entry is due, verifying them early
// gains nothing, and waiting makes the batch larger. The caller must hold mu.
func (q *Queue) batchDue() bool {
	if q.closed || q.waiting >= batchProofsMax {
		return q.waiting > 0
	}
	// Wait while a worker or proposeEntries runs, because either may change the result of entryDue. No proof is
	// forgotten: both ask again when they end, and so does [Queue.decided].
	return q.waiting > 0 && q.busy == 0 && !q.proposing && q.entryDue(q.waiting)
}

// startWorkers divides the waiting proofs among the free workers, if a batch is due. The caller must hold mu.
func (q *Queue) startWorkers() {
	if q.busy == q.cfg.workers || !q.batchDue() {
		return
	}

	size := q.batchSize()
	for q.waiting > 0 && q.busy < q.cfg.workers {
		batch := q.nextBatch(size)
		q.busy++
		q.wg.Go(func() { q.work(batch) })
	}
}

// batchSize returns the size of a batch if all workers share the waiting proofs. The caller must hold mu.
func (q *Queue) batchSize() int {
	return min(max((q.waiting+q.cfg.workers-1)/q.cfg.workers, batchProofsMin), batchProofsMax)
}

// work verifies a batch, and then more batches for as long as they are due.
func (q *Queue) work(batch []proof) {
	for due := true; due; {
		q.verifyProofs(batch)
		q.mu.Lock()
		q.busy--
		due = q.batchDue()
		if due {
			batch = q.nextBatch(q.batchSize())
			q.busy++
		}
		q.mu.Unlock()
	}
}

// nextBatch removes the next batch from the queue. Sources share a batch. Only a source with debt gets batches of its
// own, because a bad signature makes the whole batch slow. The caller must hold mu.
func (q *Queue) nextBatch(size int) []proof {
	now := time.Now()
	batch := make([]proof, 0, size)
	for len(batch) < size {
		s := q.cheapest(now, len(batch) > 0)
		if s == nil {
			return batch
		}

		q.servedFloor = max(q.servedFloor, s.served)
		if s.owes(now) == 0 {
			batch = q.take(s, batch)
			continue
		}

		for len(s.waiting) > 0 && len(batch) < min(size, suspectProofsMax) {
			batch = q.take(s, batch)
		}

		if len(batch) > 0 {
			return batch
		}
	}

	return batch
}

// cheapest returns the waiting source with the lowest source.served, or nil. withoutDebt skips sources with debt. The
// caller must hold mu.
func (q *Queue) cheapest(now time.Time, withoutDebt bool) (first *source) {
	for _, s := range q.ready {
		if (first == nil || s.served < first.served) && (!withoutDebt || s.owes(now) == 0) {
			first = s
		}
	}
	return first
}

// take moves a source's first proof into the batch. It drops the proof if the caller no longer waits. The caller must
// hold mu.
func (q *Queue) take(s *source, batch []proof) []proof {
	p := s.waiting[0]
	s.waiting[0] = proof{}
	s.waiting = s.waiting[1:]
	q.waiting--
	if !p.of.gone {
		batch = append(batch, p)
		s.served += cost(p.of.raw[p.at])
	}
	if len(s.waiting) == 0 {
		s.waiting = nil
		q.ready = slices.DeleteFunc(q.ready, func(o *source) bool { return o == s })
	}
	return batch
}

// verifyProofs decodes a batch, verifies its signatures, and records the result of each proof in its submission.
func (q *Queue) verifyProofs(batch []proof) {
	envelopes := make([]*pci.Envelope, 0, len(batch))
	decoded := make([]proof, 0, len(batch))
	for _, p := range batch {
		e, texts, err := p.of.decoded.Open(p.of.raw[p.at])
		if err == nil && e.Payload.Action == action.MemoryStore {
			err = memory.CheckAttachments(texts)
		}
		if err != nil {
			p.of.outcomes[p.at].Reject = rejectOf(err)
			continue
		}

		p.of.texts[p.at] = texts
		envelopes = append(envelopes, e)
		decoded = append(decoded, p)
	}

	if len(envelopes) > 0 {
		for i, err := range q.verifyBatch(envelopes) {
			p := decoded[i]
			e := envelopes[i]
			if err != nil {
				p.of.outcomes[p.at].Reject = rejectOf(err)
			} else if held := q.holdsBack(e, &p.of.outcomes[p.at].Receipt); !held {
				p.of.envelopes[p.at] = e
			}
			if p.of.document != nil && !q.mayAdopt(e) {
				p.of.document = nil // the state machine refuses the proof anyway
			}
		}
	}

	q.screen(batch)
	q.finishVerifying(batch)
}

// mayAdopt reports whether the document goes into the log with the proof. Documents are large, and only an operator may
// adopt one.
func (q *Queue) mayAdopt(e *pci.Envelope) bool {
	doc := q.cfg.Access.Document()
	bringsDocument := e.Payload.Action == action.FederationAdopt || e.Payload.Action == action.FederationApprove
	if doc == nil || !bringsDocument {
		return false
	}
	r, ok := doc.Region(q.cfg.Access.Region())
	return ok && (r.IsOperator(e.Sender.PublicKey) || r.IsRecoveryKey(e.Sender.PublicKey))
}

func rejectOf(err error) *pci.Reject {
	if r, ok := errors.AsType[*pci.Reject](err); ok {
		return r
	}
	return &pci.Reject{Code: pci.RejectInternalError, Detail: "the proof could not be verified; submit it again"}
}

// finishVerifying charges the sources of a verified batch for the proofs that end here. It queues a submission for
// analysis once all its proofs are verified.
func (q *Queue) finishVerifying(batch []proof) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, p := range batch {
		s := p.of
		if s.envelopes[p.at] == nil {
			q.chargeOutcome(p, &s.outcomes[p.at])
		}
		if r := s.outcomes[p.at].Reject; r != nil && r.Code == pci.RejectSignature {
			s.source.served += badCost
		}

		s.left--
		if s.left == 0 && !s.gone {
			s.checked = true
			q.queueForAnalysis(s)
		}
	}
}
