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

// entriesMax is the most Raft entries that are being committed at the same time. A limit of 2 gave larger entries,
// which cost less on a busy machine. But with distant voters or large proofs, more entries are needed to use the
// network fully.
const entriesMax = 8

const entryProofsEnough = 128 // waiting proofs that always justify another Raft entry

// queueForEntry queues a verified submission for a Raft entry, or ends it if none of its proofs may be proposed. The
// caller must hold mu.
func (q *Queue) queueForEntry(s *submission) {
	if s.traced != nil {
		s.traced.wasVerified = time.Now()
	}

	s.left = 0
	for _, e := range s.envelopes {
		if e != nil {
			s.left++
		}
	}

	if s.left == 0 {
		close(s.done)
		return
	}

	q.verified = append(q.verified, s)
	s.queued = &q.verified
	q.propose()
}

// propose starts proposeEntries if a Raft entry is due and it is not running yet. The caller must hold mu.
func (q *Queue) propose() {
	if !q.proposing && q.mayPropose() {
		q.proposing = true
		q.wg.Go(q.proposeEntries)
	}
}

// mayPropose reports whether the verified proofs should go into a Raft entry now. The caller must hold mu.
func (q *Queue) mayPropose() bool {
	return len(q.verified) > 0 && q.entries < entriesMax && q.entryDue(0)
}

// entryDue reports whether enough proofs are ready for a Raft entry. It counts the verified proofs, and as many more as
// the parameter unverified says. The caller must hold mu.
//
// If no entry is being committed, the next one is always due. Otherwise it needs half of the proofs that this node has
// admitted, or [entryProofsEnough]. Waiting saves work, because for each entry every voter sends messages, syncs its
// log and commits its store.
func (q *Queue) entryDue(unverified int) bool {
	missing := min(q.proofs/2, entryProofsEnough) - unverified
	for i := 0; i < len(q.verified) && missing > 0; i++ {
		missing -= q.verified[i].left
	}
	return q.entries == 0 || missing <= 0
}

// proposeEntries proposes Raft entries until too few proofs wait. Only one goroutine runs it, so proofs keep their
// order.
func (q *Queue) proposeEntries() {
	region := q.cfg.Region()
	for {
		q.awaitPace()
		stamp, err := region.Stamp(q.ctx)

		q.mu.Lock()
		if err != nil {
			q.refuse(err)
		}

		batch := q.nextEntry()
		if len(batch) == 0 {
			q.proposing = false
			q.startWorkers()
			q.mu.Unlock()
			return
		}

		q.entries++
		q.mu.Unlock()

		command, decoded, analyses := encode(stamp, batch)
		start := time.Now()
		region.Propose(command, decoded, textsOf(batch), func(result *fsm.Result, err error) {
			if q.cfg.Traces != nil {
				q.traceEntry(batch, start, region.AppliedFrom(command), err)
			}
			q.decided(batch, result, err, time.Since(start))
			if err == nil {
				q.reportAppended(decoded, analyses, result.Receipts)
			}
		})

		isAwaited := func(p proof) bool { return p.of.awaited }
		if q.cfg.SealAfterProposal != nil && slices.ContainsFunc(batch, isAwaited) {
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

func encode(stampMillis int64, batch []proof) (command []byte, decoded []*pci.Envelope, analyses []*outcome.Analysis) {
	canonical := make([][]byte, len(batch))
	decoded = make([]*pci.Envelope, len(batch))
	analyses = make([]*outcome.Analysis, len(batch))
	for i, p := range batch {
		decoded[i] = p.of.envelopes[p.at]
		canonical[i] = decoded[i].Canonical()
		analyses[i] = p.of.tasks[p.at].result
	}
	if document := batch[0].of.document; document != nil {
		return fsm.EncodeAdopt(stampMillis, canonical[0], document), decoded, analyses
	}
	return fsm.EncodeProofs(stampMillis, canonical, analyses...), decoded, analyses
}

func textsOf(batch []proof) [][]attachment.Attachment {
	texts := make([][]attachment.Attachment, len(batch))
	for i, p := range batch {
		texts[i] = p.of.texts[p.at]
	}
	return texts
}

// refuse fails all submissions that wait for a Raft entry. The caller must hold mu.
func (q *Queue) refuse(err error) {
	for _, s := range q.verified {
		unsent := 0
		for _, e := range s.envelopes[s.next:] {
			if e != nil {
				unsent++
			}
		}
		s.settle(unsent, err)
	}
	q.verified = nil
}

// nextEntry removes the proofs of the next Raft entry from the queue: as many as fit, in order. A proof that adopts a
// document gets an entry of its own. The caller must hold mu.
func (q *Queue) nextEntry() (batch []proof) {
	if !q.mayPropose() {
		return nil
	}

	size := 0
	for len(q.verified) > 0 {
		s := q.verified[0]
		if len(batch) > 0 && (s.document != nil || batch[0].of.document != nil) {
			return batch
		}

		for ; s.next < len(s.envelopes); s.next++ {
			e := s.envelopes[s.next]
			if e == nil {
				continue
			}
			size += len(e.Canonical()) + attachmentstore.ExtensionBytes(s.texts[s.next]) + s.tasks[s.next].bytes
			tooManyBytes := len(batch) > 0 && size > fsm.BatchBytesMax
			if len(batch) == fsm.BatchProofsMax || tooManyBytes {
				return batch
			}
			batch = append(batch, proof{s, s.next})
			s.sent = true
		}

		q.verified[0] = nil
		q.verified = q.verified[1:]
	}

	return batch
}

// decided passes the result of a Raft entry to the submissions of its proofs.
func (q *Queue) decided(batch []proof, result *fsm.Result, err error, took time.Duration) {
	if err == nil && len(result.Receipts) != len(batch) {
		err = region.UnknownOutcome(fmt.Errorf("%d receipts for %d proofs", len(result.Receipts), len(batch)))
	}
	if err == nil {
		q.cfg.Committed(len(batch), took)

		first := &result.Receipts[0]
		adopted := batch[0].of.document != nil && first.Code == pci.Success && !first.Repeated
		if adopted {
			q.throttle.forgive()
		}
	}

	pace := q.pace()
	q.mu.Lock()
	defer q.mu.Unlock()

	for i, p := range batch {
		// The source pays even if its caller has hung up.
		if err == nil {
			q.chargeOutcome(p, &Result{Receipt: result.Receipts[i]})
			q.throttle.learn(p.of.envelopes[p.at], &result.Receipts[i])
			if result.Receipts[i].HasEntry && !result.Receipts[i].Repeated {
				q.chargePace(p, pace)
			}
		}

		if p.of.gone {
			continue
		}
		if err == nil {
			p.of.outcomes[p.at].Receipt = result.Receipts[i]
		}
		p.of.settle(1, err)
	}

	q.entries--
	q.propose()
	q.startWorkers()
}
