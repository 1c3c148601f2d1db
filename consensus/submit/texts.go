package submit

import (
	"context"
	"fmt"
	"slices"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/detached"
)

// roundBytesEnough is the size of texts at which a round takes no further submission. More would need several Raft
// entries, one after the other.
const roundBytesEnough = 512 << 10

// textRound stores the detached texts of all submissions that one Raft entry has completed. If it fails, their proofs
// stay committed, and the next attempt stores the missing texts.
type textRound struct {
	receipts []fsm.Receipt
	texts    [][]detached.Text // for each receipt
	bytes    int

	done chan struct{}
	err  error // valid when done is closed
}

// add adds the texts of a submission, if it has any.
func (r *textRound) add(s *submission) {
	for i, beside := range s.texts {
		if len(beside) == 0 || s.outcomes[i].Reject != nil {
			continue
		}

		s.textRound = r
		r.receipts = append(r.receipts, s.outcomes[i].Receipt)
		r.texts = append(r.texts, beside)
		for _, text := range beside {
			r.bytes += detached.RecordBytes + len(text.Text)
		}
	}
}

// keepTexts begins to store the texts of submissions whose proofs are all decided. The caller must hold mu since
// before it closed their channels.
func (q *Queue) keepTexts(decided []*submission) {
	for len(decided) > 0 {
		round := &textRound{done: make(chan struct{})}
		for len(decided) > 0 && round.bytes < roundBytesEnough {
			// The texts of a repeat may belong to an old entry. Looking there is slow and can fail, so it must not
			// happen in the round of other senders.
			if !slices.ContainsFunc(decided[0].outcomes, isRepeat) {
				round.add(decided[0])
			}
			decided = decided[1:]
		}

		if len(round.receipts) > 0 {
			q.textRounds++
			q.wg.Go(func() { q.commitTexts(round) })
		}
	}
}

func isRepeat(outcome Decided) bool { return outcome.Receipt.Repeated }

// commitTexts runs a round. It uses no caller's context, because a caller that hangs up must not fail the others.
func (q *Queue) commitTexts(round *textRound) {
	round.err = q.storeTexts(q.ctx, round)

	q.mu.Lock()
	defer q.mu.Unlock()

	close(round.done)
	q.textRounds--
	q.propose()
	q.startWorkers()
}

// awaitTexts waits until the texts of a decided submission are on the disks of a majority.
func (q *Queue) awaitTexts(ctx context.Context, s *submission) error {
	q.mu.Lock()
	round := s.textRound
	q.mu.Unlock()

	if round == nil {
		// A submission with a repeat has no shared round, but may still bring texts.
		own := &textRound{}
		own.add(s)
		return q.storeTexts(ctx, own)
	}

	select {
	case <-round.done:
		return round.err
	case <-ctx.Done():
		return region.UnknownOutcome(context.Cause(ctx))
	}
}

func (q *Queue) storeTexts(ctx context.Context, round *textRound) error {
	if len(round.receipts) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, q.cfg.attemptTimeout)
	defer cancel()

	err := q.cfg.Region().KeepTexts(ctx, round.receipts, round.texts)
	if err != nil {
		//nolint:errorlint // not to be taken for region.ErrNotCommitted
		return fmt.Errorf("%w: store the texts beside the proofs: %v", region.ErrUnknownOutcome, err)
	}
	return nil
}
