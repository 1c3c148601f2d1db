package submit

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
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
	Applies(data pci.Value, attachments []attachment.Attachment) bool
	// Analyze returns that analysis. It must call yield often, on the calling goroutine. yield may block, or end the
	// goroutine with [runtime.Goexit].
	Analyze(
		policy *constitution.Policy, data pci.Value, attachments []attachment.Attachment,
		signedMicros int64, yield func(),
	) *outcome.Analysis
}

const (
	// analysisTimeMax is how long after its verification a submission may be analyzed.
	analysisTimeMax = 5 * time.Second
	// reanalysesMax limits how often the leader analyzes a call again because the rules or the agents have changed.
	reanalysesMax = 2
	// unanalyzedBytes is an upper bound on the size of an empty analysis in a Raft command.
	unanalyzedBytes = 32
	// analysisStackBytes is enough stack for most analyses.
	analysisStackBytes = 48 << 10
)

var (
	errAnalysisFull = errors.New("too many of this account's tool calls are waiting for analysis")
	errAnalysisSlow = errors.New("analyzing these tool calls is taking too long: " +
		"send fewer or simpler calls per request")
)

// analysisTask is the analysis of one proof. Except for wantsSeal, it is zero for a proof that needs none.
type analysisTask struct {
	policy *constitution.Policy // nil if the analyzer is not to run
	payer  payer

	// result starts as an analysis without a policy. The state machine denies that as stale, after checking the sender,
	// so no call can pass unanalyzed.
	result *outcome.Analysis
	bytes  int // of result

	wantsSeal bool // the proof is new, its client waits, and an operator registered or invited its agent
}

// screenBatch decides which verified tool calls in batch the leader must analyze, to derive their effects from their
// input. Each call gets a task with an empty analysis. If the state machine will evaluate the call, its task also gets
// the policy, which makes it run, and a payer, whose CPU share it uses. That saves the work for the other calls, such
// as those of unknown senders. It also decides which proofs of waiting clients trigger a seal.
func (q *Queue) screenBatch(batch []proofRef) {
	var screened []proofRef
	var envelopes []*pci.Envelope
	for _, p := range batch {
		env := p.sub.envelopes[p.index]
		if env == nil {
			continue
		}

		isTransition := env.Payload.Action == action.SessionTransition
		isCall := isTransition && q.cfg.Analyzer.Applies(env.Payload.Data, p.sub.attachments[p.index])
		if isCall {
			p.sub.tasks[p.index] = analysisTask{result: &outcome.Analysis{}, bytes: unanalyzedBytes}
		}
		if isCall || p.sub.awaitsCertificate {
			screened = append(screened, p)
			envelopes = append(envelopes, env)
		}
	}
	if len(screened) == 0 {
		return
	}

	screening, err := q.cfg.Screen(envelopes)
	if err != nil {
		return // the state machine denies an empty analysis as stale, and reanalyzeStale tries again
	}

	for i, p := range screened {
		task := &p.sub.tasks[p.index]
		account := screening.Accounts[i]

		// The seal is proposed before the proof is evaluated, and every other region votes for it. So neither an
		// unregistered sender nor a self-registered agent may trigger one. An operator has no account either. If their
		// proofs get entries, their clients request certificates afterward, which takes one more Raft round trip.
		isRegistered := account != "" && account != selfRegisteredAccount
		task.wantsSeal = p.sub.awaitsCertificate && isRegistered
		if task.result == nil {
			continue // it needs no analysis
		}

		// Without an account, the call is not expected to be evaluated. But if an earlier attempt was denied only for
		// its analysis, the state machine knows this sender, such as an operator, or disagrees about the time. Analyze
		// it anyway, at the cost of the account that all repeated proofs share.
		if account == "" && hasStaleAnalysis(&p.sub.outcomes[p.index]) {
			account = replaysAccount
		}
		if account != "" {
			task.policy = screening.Policy
			task.payer = payer{account, string(envelopes[i].Sender.PublicKey[:])}
		}
	}
}

// rescreenAndQueue retries a submission whose signatures an earlier attempt has verified. It decides again, from the
// current state, which of its tool calls need analysis, and queues it for that.
func (q *Queue) rescreenAndQueue(sub *submission) {
	sub.tasks = make([]analysisTask, len(sub.raw))
	batch := make([]proofRef, len(sub.raw))
	for i := range batch {
		batch[i] = proofRef{sub, i}
	}
	q.screenBatch(batch)

	q.mu.Lock()
	defer q.mu.Unlock()
	q.queueForAnalysis(sub)
}

// queueForAnalysis analyzes the tool calls of a verified submission in the background, and then queues it for a Raft
// entry. A submission that needs no analysis, and builds on no proof that is waiting for one, is queued immediately. It
// fails as overloaded if its senders have too much in the backlog of waiting analyses, or the analysis takes too long.
// The caller must hold mu.
func (q *Queue) queueForAnalysis(sub *submission) {
	item := q.backlog.planItem(sub)
	if item == nil {
		q.queueForEntry(sub)
		return
	}
	if !q.backlog.tryAdd(item) {
		q.rejectAsOverloaded(sub, errAnalysisFull)
		return
	}

	q.wg.Go(func() {
		// Another node may have forwarded this submission together with those of other clients. If it is slow, their
		// response is sent without it; see parts.go.
		slowTimer := time.AfterFunc(partWaitMax, sub.forwardedPart.markSlow)

		// The rest is deferred, because analyze may call runtime.Goexit.
		finished := false
		defer func() {
			slowTimer.Stop()
			q.finishAnalysis(sub, item, finished)
		}()

		finished = q.analyze(sub, item.dependencies)
	})
}

// finishAnalysis removes a submission from the backlog. It queues it for a Raft entry if all its analyses have
// finished, and otherwise rejects it.
func (q *Queue) finishAnalysis(sub *submission, item *backlogItem, finished bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.backlog.remove(item)
	switch {
	case sub.abandoned || q.closed:
		// Its caller already has an error, or is about to get one.
	case finished:
		q.queueForEntry(sub)
	default:
		q.rejectAsOverloaded(sub, errAnalysisSlow)
	}
}

// rejectAsOverloaded finishes a verified submission with an overload error, and counts the wasted work against its
// client's rate limit. The caller must hold mu.
func (q *Queue) rejectAsOverloaded(sub *submission, cause error) {
	q.cfg.Overloaded(len(sub.raw))
	q.chargeAbandoned(sub)
	sub.err = &region.OverloadedError{Cause: cause, RetryAfter: overloadedRetryAfter}
	close(sub.done)
}

// analyze derives the effects of the submission's tool calls, on a CPU core from the scheduler. It first waits for
// dependencies, the submissions with earlier steps of the same sessions, so that it does not overtake them. It returns
// false if the deadline passes or the caller stops waiting first. If that happens in the middle of a task, it ends the
// goroutine with [runtime.Goexit] instead.
func (q *Queue) analyze(sub *submission, dependencies []*backlogItem) (finished bool) {
	deadline := time.Now().Add(analysisTimeMax)
	for _, earlier := range dependencies {
		<-earlier.done
	}

	// A turn is the right to use a core. Consecutive tasks of one payer, the account that is charged for the time,
	// share one. Otherwise, a chain of cheap calls would wait for a whole time slice of others after each call.
	var current *turn
	defer func() {
		if current != nil {
			current.end()
		}
	}()

	shouldStop := func() bool { return time.Now().After(deadline) || q.isAbandoned(sub) }

	// Stop with Goexit, because the analyzer would recover from a panic and return a result that no auditor could
	// reproduce.
	yield := func() {
		if current.yield() && shouldStop() {
			runtime.Goexit()
		}
	}

	for i := range sub.tasks {
		task := &sub.tasks[i]
		switch {
		case task.policy == nil:
			continue // this proof needs no analysis
		case current == nil:
			current = q.scheduler.beginTurn(task.payer)
			growStack(false) // only now, so that waiting submissions keep small stacks
		case current.payer != task.payer:
			current.end()
			current = q.scheduler.beginTurn(task.payer)
		default:
			current.yield()
		}

		if shouldStop() {
			return false
		}
		proof := sub.envelopes[i]
		analysis := q.cfg.Analyzer.Analyze(
			task.policy, proof.Payload.Data, sub.attachments[i], proof.TimestampMicros(), yield,
		)
		task.setResult(analysis)
	}
	return true
}

// growStack gives the calling goroutine a stack of 64 KiB in one step, by having a frame that needs it. An analysis
// recurses deeply, so Go would otherwise double a new goroutine's stack several times, and adjust every frame each
// time. touch is always false: the frame must exist, but clearing it would cost a third of the gain.
//
//go:noinline
func growStack(touch bool) {
	if touch {
		var frame [analysisStackBytes]byte
		runtime.KeepAlive(&frame)
	}
}

// isAbandoned reports whether the submission's caller has stopped waiting, or the queue is closed.
func (q *Queue) isAbandoned(sub *submission) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return sub.abandoned || q.closed
}

// setResult stores the analysis of a tool call and its encoded size. If result is nil or malformed, it keeps the task's
// empty analysis, which the state machine denies, because a Raft command that does not decode would stop every replica.
func (t *analysisTask) setResult(result *outcome.Analysis) {
	if result == nil {
		return
	}

	size, err := result.Check()
	if err == nil {
		t.result = result
		t.bytes = size
	}
}

// hasStaleAnalysis reports whether the state machine denied a tool call because the leader's analysis of its effects
// was empty or made under another policy.
func hasStaleAnalysis(result *Result) bool { return result.Receipt.Reason == fsm.ReasonAnalysisStale }

// reanalyzeStale analyzes and commits again the tool calls of a committed submission that were denied as stale: the
// leader had not analyzed their effects under the policy that was active when they were applied. That happens, for
// example, if the same submission registered their sender. It includes the later proofs that got no ledger entry, which
// may build on them. It updates sub.outcomes, and tries at most [reanalysesMax] times.
func (q *Queue) reanalyzeStale(ctx context.Context, sub *submission) error {
	for range reanalysesMax {
		first := slices.IndexFunc(sub.outcomes, func(result Result) bool { return hasStaleAnalysis(&result) })
		if first < 0 {
			return nil
		}

		retry := sub.cloneForRetry()
		retry.envelopes = slices.Clone(sub.envelopes)
		for i := range retry.envelopes {
			if i < first || sub.outcomes[i].Receipt.HasEntry {
				retry.envelopes[i] = nil // not proposed again; it keeps its result
			}
		}

		q.rescreenAndQueue(retry)
		err := q.awaitResult(ctx, retry, q.cfg.attemptTimeout)
		if errors.Is(err, region.ErrNotCommitted) {
			return nil // the earlier receipts still hold, and tell the client to retry
		}
		if err != nil {
			return fmt.Errorf("reanalyze calls: %w", err)
		}
		sub.outcomes = retry.outcomes
	}
	return nil
}
