package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// The submitter works in rounds. A round reads the oldest items, signs their steps ahead, syncs the envelopes to the
// store, sends those of all sessions in one request, and stores the results. Only one round runs at a time,
// so a session has one request in flight. If a process is killed, the next one finds the envelopes and sends them
// again.

// Pauses before items are tried again. [Outbox.Flush] ignores them.
const (
	pauseUnreachable = 3 * time.Second
	pauseRefused     = 30 * time.Second
	// PauseMax is the longest pause. A longer one comes from a wrong clock and is ignored.
	PauseMax = 10 * time.Minute
	triesMax = 5 // consecutive rounds whose steps must be re-signed, before a pause
)

const (
	attemptTimeout = 10 * time.Second
	roundItemsMax  = wire.BatchLinesMax
	hookItemsMax   = 8 // in a round of a hook, which has little time
	roundBytesMax  = 1 << 20
)

var errRejected = errors.New("no region would accept this record")

// ErrReplaced indicates a round whose results cannot be stored. The next one works with the new store.
var ErrReplaced = errors.New("the store was deleted or replaced while its records were being submitted")

// ErrUndecided indicates that items must wait: those of one agent, or all if no node responds.
var ErrUndecided = errors.New("submission deferred")

// pausedError says why items wait, and until when. It matches [ErrUndecided].
type pausedError struct {
	until time.Time
	cause error

	denies, final bool // as in [store.Pause]
}

func (e *pausedError) Error() string   { return ErrUndecided.Error() + ": " + e.cause.Error() }
func (e *pausedError) Unwrap() []error { return []error{ErrUndecided, e.cause} }

// submitter submits items. To submit those in the outbox, it must hold the drain lock.
type submitter struct {
	*Outbox
	interval       time.Duration // minimum time between the starts of two rounds
	region         *client.Client
	pace           Pace
	policy         *settings.Policy // last known policy; nil: ask the region
	force          bool             // ignore the pauses of earlier attempts
	itemsMax       int              // in a round
	submitted      int              // number of items submitted
	hadAttachments bool             // one of them had an attachment

	// See [submitter.checkErasures].
	erasuresCheckedAt time.Time
	erasuresOutage    error

	storeID string                   // identifies the store of the queues' items; "" if they are unstored
	queues  map[string]*sessionQueue // sessions with waiting items
	paused  map[string]*pausedError  // pauses that this attempt has begun, by agent; "" is for all

	recorded   map[string]bool // by agent: this round has finished one of its items
	registered map[string]bool // by agent: it needs no registration by this machine
}

// newSubmitter returns a submitter, whose region client the caller must close. With force, it ignores stored pauses.
func (o *Outbox) newSubmitter(force bool) *submitter {
	sub := &submitter{
		Outbox:     o,
		region:     o.Connect(),
		force:      force,
		itemsMax:   roundItemsMax,
		queues:     map[string]*sessionQueue{},
		paused:     map[string]*pausedError{},
		recorded:   map[string]bool{},
		registered: map[string]bool{},
	}
	if policy, err := o.settings.Policy(); err == nil && policy.Region != "" {
		sub.policy = policy
	}
	return sub
}

// submitAll submits items until none is left. If some must wait, the error matches [ErrUndecided]. If the region
// refuses an agent for now, that agent's items wait in their order, and those of other agents are submitted.
func (sub *submitter) submitAll(ctx context.Context) error {
	clear(sub.paused)
	for {
		earliestNext := time.Now().Add(sub.interval)

		var next batch
		err := sub.store.View(func(tx *store.Tx) { next = sub.nextBatch(tx) })
		if err == nil && len(next.queues) == 0 {
			return next.earliestPause
		}
		if err == nil && sub.checkErasures(ctx, next) {
			continue
		}
		if err == nil {
			err = sub.runRound(ctx, next)
		}
		if err != nil {
			clear(sub.queues) // they may be ahead of the store
			return err
		}

		if wait := time.Until(earliestNext); wait > 0 {
			_ = periodic.Sleep(ctx, wait) // the next round sees that the context has ended
		}
	}
}

// batch is the work of one round.
type batch struct {
	queues        []*sessionQueue        // with their oldest items
	pauses        map[string]store.Pause // as they were stored before the round
	earliestPause error                  // of those that hold other items back, or nil
}

// pauseFor returns the active pause of an agent's items, or of all items if agent is "". It returns nil if there is
// none.
func (sub *submitter) pauseFor(agent string, pauses map[string]store.Pause) *pausedError {
	if p := sub.paused[agent]; p != nil {
		return p
	}

	p := pauses[agent]
	if p.Denies && p.Terms != sub.lastAdmission(agent).Terms { // a person may have ended the refusal
		return nil
	}
	if wait := time.Until(p.Until); wait > 0 && wait <= PauseMax && !sub.force {
		return &pausedError{
			until: p.Until,
			cause: fmt.Errorf("next attempt in %v: %s", wait.Round(time.Second), p.Problem),
		}
	}

	return nil
}

// pause delays the items of an agent, or all items if agent is "". It does not replace an existing pause.
func (sub *submitter) pause(agent string, cause error, wait time.Duration) {
	if sub.paused[agent] == nil {
		sub.paused[agent] = &pausedError{until: time.Now().Add(min(wait, PauseMax)), cause: cause}
	}
}

// handleRequestFailure handles a request that failed as a whole. After a permanent refusal, it denies the agents of the
// queues. After any other error, it pauses all items for wait.
func (sub *submitter) handleRequestFailure(queues []*sessionQueue, err error, wait time.Duration) {
	if !isPermanentRefusal(err) {
		sub.pause("", err, wait)
		return
	}

	for _, queue := range queues {
		sub.denyAgent(queue.agent, explainRefusal(err), false)
	}
}

// skipRefusedQueues returns the queues to submit in this round. It omits those whose agent the region would refuse
// again, and renews their pauses.
func (sub *submitter) skipRefusedQueues(ctx context.Context, next batch) (worthTrying []*sessionQueue) {
	admissions := map[string]admission{} // so that the region is asked once about an agent
	for _, queue := range next.queues {
		last := next.pauses[queue.agent]
		known, asked := admissions[queue.agent]
		if !asked && last.Denies {
			known = sub.recheckAdmission(ctx, queue.agent)
		} else if !asked {
			known = sub.lastAdmission(queue.agent)
		}
		admissions[queue.agent] = known
		queue.terms = known.Terms

		// Under the same terms, a final refusal would only be repeated, and add another entry to the ledger.
		stillRefused := known.Problem != "" || (last.Final && last.Terms == known.Terms)
		if !last.Denies || !stillRefused || sub.force {
			worthTrying = append(worthTrying, queue)
			continue
		}

		sub.paused[queue.agent] = &pausedError{
			until:  time.Now().Add(pauseRefused),
			cause:  errors.New(known.denialReason(last)),
			denies: true,
			final:  last.Final,
		}
	}
	return worthTrying
}

// nextBatch selects the items of the next round, and skips those of paused agents.
func (sub *submitter) nextBatch(tx *store.Tx) batch {
	// A replaced store reuses the sequence numbers for other items, so the queues are no longer valid.
	if storeID := tx.StoreID(); storeID != sub.storeID {
		sub.storeID = storeID
		clear(sub.queues)
	}
	maps.DeleteFunc(sub.queues, func(session string, queue *sessionQueue) bool {
		return !tx.HasItems(queue.agent, session)
	})

	// The items of other agents may have kept this attempt going until a pause is over. A forced attempt keeps its own
	// pauses even then: it ignores stored pauses and final refusals, so it would submit the refused items again.
	maps.DeleteFunc(sub.paused, func(_ string, pause *pausedError) bool {
		return !sub.force && time.Now().After(pause.until)
	})

	next := batch{pauses: tx.Pauses()}
	agents := tx.AgentsWithItems()
	var pausedAgents []string
	var soonest time.Time
	for _, agent := range agents {
		// The pause under "" holds back the items of all agents, and takes precedence over an agent's own.
		pause := cmp.Or(sub.pauseFor("", next.pauses), sub.pauseFor(agent, next.pauses))
		if pause == nil {
			continue
		}
		pausedAgents = append(pausedAgents, agent)
		if next.earliestPause == nil || pause.until.Before(soonest) {
			next.earliestPause = pause
			soonest = pause.until
		}
	}

	if len(pausedAgents) < len(agents) {
		next.queues = sub.loadQueues(tx, pausedAgents)
	}
	return next
}

// loadQueues loads the oldest items into the queues of their sessions, up to the limits of a round, and returns those
// queues.
func (sub *submitter) loadQueues(tx *store.Tx, pausedAgents []string) (queues []*sessionQueue) {
	var items, size int
	var lastSigned uint64
	for item := range tx.Items(pausedAgents...) {
		// Beyond the limits, load only the items that these queues have already signed, because their receipts may
		// arrive in this round.
		full := items >= sub.itemsMax || size >= roundBytesMax
		if full && item.Seq > lastSigned {
			break
		}

		queue := sub.queues[item.Session]
		inRound := slices.Contains(queues, queue)
		if full && (!inRound || item.Seq > queue.lastSignedSeq()) {
			continue
		}
		if !inRound {
			queue = sub.resetQueue(tx, item)
			queues = append(queues, queue)
			lastSigned = max(lastSigned, queue.lastSignedSeq())
		}

		items++
		size += tx.ReadStep(item)
		item.Proofs = queue.Proofs[item.Seq]
		queue.items = append(queue.items, &roundItem{Item: item})
	}
	return queues
}

// resetQueue returns the queue of an item's session, with its item list cleared. If this process has no such queue yet,
// it restores the one that the previous process stored.
func (sub *submitter) resetQueue(tx *store.Tx, item *store.Item) *sessionQueue {
	queue := sub.queues[item.Session]
	if queue == nil {
		queue = newSessionQueue(item.Session)
		queue.restore(tx.Chain(item.Session))
		sub.queues[item.Session] = queue
	}

	queue.agent = item.Agent
	queue.items = nil
	return queue
}

// runRound signs, stores and sends the envelopes of a batch once, and stores the results.
func (sub *submitter) runRound(ctx context.Context, next batch) error {
	clear(sub.recorded)
	worthTrying := sub.skipRefusedQueues(ctx, next)
	ready := sub.prepareQueues(ctx, worthTrying)
	for _, queue := range ready {
		sub.signQueue(queue)
	}

	// An envelope is on disk before it is sent. Otherwise its step could be signed again after a crash, and be
	// recorded twice.
	err := sub.updateStore(ctx, func(tx *store.Tx) {
		for _, queue := range ready {
			queue.save(tx)
			tx.Sync()
		}
	})
	if err != nil {
		return err
	}

	responded := sub.sendEnvelopes(ctx, ready)
	for agent := range sub.recorded {
		sub.clearRefusal(agent)
	}

	// This needs no sync. If it is lost, the same envelopes are sent again and get the same receipts.
	return sub.updateStore(ctx, func(tx *store.Tx) {
		for _, queue := range responded {
			sub.submitted += queue.deleteFinished(tx)
			queue.save(tx)
		}
		sub.savePauses(tx, next)
	})
}

// updateStore runs change in a transaction, even if the context has ended. It returns [ErrReplaced] if the store is no
// longer the one that the items came from.
func (sub *submitter) updateStore(ctx context.Context, change func(*store.Tx)) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()

	return sub.store.Update(ctx, func(tx *store.Tx) error {
		// A replaced store reuses the sequence numbers, so the change would delete other items.
		if sub.storeID != "" && sub.storeID != tx.StoreID() {
			return ErrReplaced
		}
		change(tx)
		return nil
	})
}

// savePauses stores the pauses that a round has begun or ended.
func (sub *submitter) savePauses(tx *store.Tx, round batch) {
	termsOf := map[string]string{"": ""}
	for _, queue := range round.queues {
		termsOf[queue.agent] = queue.terms
	}

	for agent, terms := range termsOf {
		next := store.Pause{Agent: agent}
		if begun := sub.paused[agent]; begun != nil {
			next.Until = begun.until
			next.Problem = format.Truncate(begun.cause.Error(), store.ErrorMax)
			next.Denies = begun.denies
			next.Final = begun.final
			next.Terms = terms
		}

		// Only a record in the ledger ends a denial. Going offline does not.
		if last := round.pauses[agent]; last.Denies && !next.Denies && !sub.recorded[agent] {
			last.Until = next.Until
			next = last
		}
		tx.PutPause(next)
	}
}

// sendEnvelopes sends the pending envelopes of the queues in one request, and handles the results. It returns the
// queues that got at least one result.
func (sub *submitter) sendEnvelopes(ctx context.Context, queues []*sessionQueue) (responded []*sessionQueue) {
	var envelopes [][]byte
	counts := make([]int, len(queues))
	for i, queue := range queues {
		// A service may have left more envelopes than a hook has time for.
		links := queue.chain.Pending()
		counts[i] = min(len(links), sub.itemsMax)
		for _, link := range links[:counts[i]] {
			envelopes = append(envelopes, link.Submission)
		}
	}

	sub.store.Reached("before-send")
	results, err := sub.region.SubmitAll(ctx, envelopes)
	sub.store.Reached("sent")

	// An error says nothing about the envelopes: an earlier attempt may have recorded them.
	wait := sub.pace.RecordSubmission(err)
	if err != nil {
		sub.handleRequestFailure(queues, errors.Join(err, context.Cause(ctx)), wait)
	}

	for i, queue := range queues {
		own := results[:min(counts[i], len(results))]
		results = results[len(own):]
		sub.handleResults(queue, own)
		if len(own) > 0 {
			responded = append(responded, queue)
		}
	}
	return responded
}

// submitUnstored submits an item that is not in the outbox, in a new session, and waits for the region's decision. On
// success, the item's Proofs are set.
func (sub *submitter) submitUnstored(ctx context.Context, item *roundItem) error {
	queue := newSessionQueue(item.Session)
	queue.agent = item.Agent
	queue.items = []*roundItem{item}
	for !item.finished {
		if pause := cmp.Or(sub.paused[""], sub.paused[item.Agent]); pause != nil {
			return pause
		}

		ready := sub.prepareQueues(ctx, []*sessionQueue{queue})
		if len(ready) > 0 {
			sub.signQueue(queue)
			sub.sendEnvelopes(ctx, ready)
		}
	}
	if item.Problem != "" {
		return fmt.Errorf("%w: %s", errRejected, item.Problem)
	}

	// A refused step has opened no session.
	if queue.chain.Tip().Head == "" {
		return nil
	}

	// The item with the call's result continues from this tip. Without it, that item asks the region.
	queue.session = queue.ledgerSession()
	queue.Proofs = nil
	_ = sub.updateStore(ctx, queue.save)
	return nil
}

// roundItem is an item with its state during a round.
type roundItem struct {
	*store.Item
	unstored bool // the item is submitted immediately, and is not in the outbox
	finished bool
}
