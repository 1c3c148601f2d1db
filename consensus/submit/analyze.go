package submit

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// Analyzer analyzes tool calls. Package guard/leaderanalysis implements it. It must be safe for concurrent use.
type Analyzer interface {
	// Applies reports cheaply whether the data of a session.transition needs an analysis.
	Applies(data pci.Value, texts []attachment.Attachment) bool
	// Analyze returns that analysis. It must call yield often, on the same goroutine, which yield may end.
	Analyze(
		policy *constitution.Policy, data pci.Value, texts []attachment.Attachment, signedMicros int64, yield func(),
	) *outcome.Analysis
}

const (
	// analysisTimeMax is how long after its verification a submission may be analyzed.
	analysisTimeMax = 5 * time.Second
	// reanalysesMax limits how often the leader analyzes a call again because the rules or the agents have changed.
	reanalysesMax = 2
	// unanalyzedBytes is at least the size of an empty analysis in a command.
	unanalyzedBytes = 32
)

var (
	errAnalysisFull = errors.New("too many of this account's tool calls are waiting for analysis")
	errAnalysisSlow = errors.New("analyzing these tool calls is taking too long: " +
		"send fewer or simpler calls per request")
)

// task is the analysis of one proof. It is zero for a proof that needs none.
type task struct {
	policy *constitution.Policy // nil if the analyzer is not to run
	payer  payer

	// result starts as an analysis without a policy. The state machine refuses that after checking the sender, so no
	// call can pass unanalyzed.
	result *outcome.Analysis
	bytes  int // of result
}

// screen sets the tasks of verified proofs.
func (q *Queue) screen(batch []proof) {
	var calls []proof
	var envelopes []*pci.Envelope
	for _, p := range batch {
		env := p.of.envelopes[p.at]
		isTransition := env != nil && env.Payload.Action == action.SessionTransition
		if isTransition && q.cfg.Analyzer.Applies(env.Payload.Data, p.of.texts[p.at]) {
			p.of.tasks[p.at] = task{result: &outcome.Analysis{}, bytes: unanalyzedBytes}
			calls = append(calls, p)
			envelopes = append(envelopes, env)
		}
	}
	if len(calls) == 0 {
		return
	}

	screening, err := q.cfg.Screen(envelopes)
	if err != nil {
		return // the calls come back as stale, and are screened again
	}

	for i, p := range calls {
		account := screening.Accounts[i]

		// The state machine has admitted this sender, such as an operator, or has another opinion about the time.
		if account == "" && isStale(&p.of.outcomes[p.at]) {
			account = repeatsAccount
		}
		if account != "" {
			p.of.tasks[p.at].policy = screening.Policy
			p.of.tasks[p.at].payer = payer{account, string(envelopes[i].Sender.PublicKey[:])}
		}
	}
}

// screenAgain screens a submission that was verified in an earlier attempt, and queues it.
func (q *Queue) screenAgain(sub *submission) {
	sub.tasks = make([]task, len(sub.raw))
	batch := make([]proof, len(sub.raw))
	for i := range batch {
		batch[i] = proof{sub, i}
	}
	q.screen(batch)

	q.mu.Lock()
	defer q.mu.Unlock()
	q.queueForAnalysis(sub)
}

// queueForAnalysis queues a screened submission. One that has nothing to wait for goes straight on to a Raft entry. The
// caller must hold mu.
func (q *Queue) queueForAnalysis(sub *submission) {
	held := q.backlog.plan(sub)
	if held == nil {
		q.queueForEntry(sub)
		return
	}
	if !q.backlog.add(held) {
		q.refuseAnalysis(sub, errAnalysisFull)
		return
	}

	q.wg.Go(func() {
		slow := time.AfterFunc(sharedWaitMax, sub.part.markSlow)

		// The analysis has a goroutine of its own, because it may end that.
		var finished bool
		var running sync.WaitGroup
		running.Go(func() { finished = q.analyze(sub, held.after) })
		running.Wait()
		slow.Stop()

		q.mu.Lock()
		defer q.mu.Unlock()

		q.backlog.remove(held)
		switch {
		case sub.gone || q.closed:
			// Its caller has got an error, or is about to.
		case finished:
			q.queueForEntry(sub)
		default:
			q.refuseAnalysis(sub, errAnalysisSlow)
		}
	})
}

// refuseAnalysis ends a submission as overloaded. The caller must hold mu.
func (q *Queue) refuseAnalysis(sub *submission, cause error) {
	q.cfg.Overloaded(len(sub.raw))
	q.chargeAbandoned(sub)
	sub.err = &region.OverloadedError{Cause: cause, RetryAfter: overloadedRetryAfter}
	close(sub.done)
}

// analyze runs a submission's tasks after some other submissions. It stops early if the time is up or nobody waits.
// If a task is running then, it ends the goroutine.
func (q *Queue) analyze(sub *submission, after []*hold) (finished bool) {
	deadline := time.Now().Add(analysisTimeMax)
	for _, earlier := range after {
		<-earlier.ended
	}

	// A chain keeps its turn. Otherwise it would wait for a whole time slice of others after each cheap call.
	var current *turn
	defer func() {
		if current != nil {
			current.end()
		}
	}()

	isOver := func() bool { return time.Now().After(deadline) || q.isAbandoned(sub) }

	// The analyzer would recover from a panic, and return a result that no auditor could repeat.
	yield := func() {
		if current.yield() && isOver() {
			runtime.Goexit()
		}
	}

	for i := range sub.tasks {
		next := &sub.tasks[i]
		switch {
		case next.policy == nil:
			continue
		case current == nil:
			current = q.turns.begin(next.payer)
		case current.payer != next.payer:
			current.end()
			current = q.turns.begin(next.payer)
		default:
			current.yield()
		}

		if isOver() {
			return false
		}
		proof := sub.envelopes[i]
		found := q.cfg.Analyzer.Analyze(next.policy, proof.Payload.Data, sub.texts[i], proof.TimestampMicros(), yield)
		next.accept(found)
	}
	return true
}

func (q *Queue) isAbandoned(sub *submission) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return sub.gone || q.closed
}

// accept sets the result. It ignores a malformed one, because a command that does not decode stops every replica.
func (t *task) accept(result *outcome.Analysis) {
	if result == nil {
		return
	}

	size, err := result.Check()
	if err == nil {
		t.result = result
		t.bytes = size
	}
}

func isStale(decided *Result) bool { return decided.Receipt.Reason == fsm.ReasonAnalysisStale }

// reanalyze commits the calls of a decided submission again whose analysis was stale, for example because the same
// submission registered their sender. It includes the later proofs without an entry, which may build on them.
func (q *Queue) reanalyze(ctx context.Context, sub *submission) error {
	for range reanalysesMax {
		first := slices.IndexFunc(sub.outcomes, func(decided Result) bool { return isStale(&decided) })
		if first < 0 {
			return nil
		}

		retry := sub.again()
		retry.envelopes = slices.Clone(sub.envelopes)
		for i := range retry.envelopes {
			if i < first || sub.outcomes[i].Receipt.HasEntry {
				retry.envelopes[i] = nil
			}
		}

		q.screenAgain(retry)
		err := q.wait(ctx, retry, q.cfg.attemptTimeout)
		if errors.Is(err, region.ErrNotCommitted) {
			return nil // the receipts are still true, and tell the client to try again
		}
		if err != nil {
			return fmt.Errorf("reanalyze calls: %w", err)
		}
		sub.outcomes = retry.outcomes
	}
	return nil
}
