// Package webhook sends signed HTTP notifications about pending approvals and their outcomes to a chat service or
// application.
//
// The leader delivers each state of a request at least once, provided the receiver responds while that state is
// current. The queue is the state machine's list of requests, which is bounded for each agent. A new leader may
// redeliver a notification with the same webhook-id. Notifications omit call arguments, and responses have no effect on
// the decision.
package webhook

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/outcome"
)

// PostsPerMinute limits the posts to one receiver about one agent with its instances, for pending and for expired
// requests. Further ones are posted later. A decision has no such limit, because a person has signed it.
const PostsPerMinute = 10

// ConversationPostsPerMinute is how many of those posts can be about one conversation, so that it delays no other.
const ConversationPostsPerMinute = 3

const (
	pollInterval = time.Second
	warnInterval = time.Minute
	// rescanInterval bounds the time until a change that makes no new request is seen, such as another team in a rule.
	rescanInterval = time.Minute
)

// Config is what a notifier needs from its node.
type Config struct {
	Receiver
	State fsm.ViewOpener
	Leads func() bool
	File  string // remembers across restarts which messages were posted
	Log   *slog.Logger

	Transport http.RoundTripper // nil: that of package http
}

// notifier serves one receiver, so a slow one delays no other. Only the goroutine of [Run] uses it.
type notifier struct {
	Config
	posted        map[string]bool        // by webhook-id
	retries       map[string]retry       // by webhook-id
	recent        map[sender][]time.Time // the posts of the last minute, oldest first
	open          []approvals.Request    // pending or approved at the last round
	latestRequest int64                  // [approvals.View.LatestRequest] at the last round
	due           time.Time              // of the next round, if nothing changes
	warned        time.Time              // when a failure was last logged
}

// retry is the backoff of a message that could not be posted. Each has its own, so that it delays no other.
type retry struct {
	failures int
	due      time.Time
}

// sender is an agent with its instances, or one of its conversations. Each state has its own rate, so that expired
// requests delay no new one.
type sender struct {
	owner, name  string
	conversation string // "" for the whole agent
	state        outcome.RequestState
}

func senderOf(call *approvals.Request) sender {
	agent := call.Agent
	if agent.SelfRegistered { // anybody can make more of these
		return sender{owner: agent.Payer(), state: call.State}
	}
	return sender{owner: agent.Owner, name: cmp.Or(agent.Name, agent.ID), state: call.State}
}

// Run posts to a receiver whenever this node leads, until the context ends.
func Run(ctx context.Context, cfg Config) {
	n := &notifier{Config: cfg, posted: map[string]bool{}, recent: map[sender][]time.Time{}}
	saved, _ := os.ReadFile(cfg.File) // without it, the requests are posted again
	for id := range strings.FieldsSeq(string(saved)) {
		n.posted[id] = true
	}

	for periodic.Sleep(ctx, pollInterval) == nil {
		if n.Leads() {
			n.poll(ctx)
		}
	}
}

// poll runs a round if one is due, or if a request is new or decided.
func (n *notifier) poll(ctx context.Context) {
	latest, err := fsm.Query(n.State, func(v *fsm.View) (int64, error) { return v.Approvals().LatestRequest() })
	hasNews := err == nil && (latest != n.latestRequest || n.hasDecision())
	if !hasNews && time.Now().Before(n.due) {
		return
	}

	n.latestRequest = latest
	n.due = time.Now().Add(rescanInterval)
	err = n.runRound(ctx)
	if err != nil && ctx.Err() == nil && time.Since(n.warned) >= warnInterval {
		n.warned = time.Now()
		n.Log.Warn("approvers may not be notified of pending approvals; check --approval-webhook and its receiver",
			"team", n.Team, "error", err)
	}
}

// hasDecision reports whether a request that was open at the last round has changed its state.
func (n *notifier) hasDecision() bool {
	decided, _ := fsm.Query(n.State, func(v *fsm.View) (bool, error) { // the next round reports an error
		for i := range n.open {
			call := &n.open[i]
			state, err := v.Approvals().State(call.Agent, call.Call, time.Now().UnixMilli())
			if err != nil || state != call.State {
				return err == nil, err
			}
		}
		return false, nil
	})
	return decided
}

// runRound posts the requests whose state is not posted yet, and forgets the states that are over.
func (n *notifier) runRound(ctx context.Context) error {
	requests, err := fsm.Query(n.State, n.listRequests)
	if err != nil {
		return err
	}
	n.forgetOldPosts()

	before, failed := n.posted, n.retries
	n.posted, n.retries = map[string]bool{}, map[string]retry{}
	n.open = nil
	var decisions, others []*approvals.Request
	for i := range requests {
		call := &requests[i]
		if call.State == outcome.RequestPending || call.State == outcome.RequestApproved {
			n.open = append(n.open, *call)
		}

		id := messageID(call)
		if earlier, hasFailed := failed[id]; hasFailed {
			n.retries[id] = earlier
		}

		switch {
		case before[id]:
			n.posted[id] = true
		case isDecided(call):
			decisions = append(decisions, call)
		default:
			others = append(others, call)
		}
	}

	// An application may be waiting for a decision to resume its run. But a message that has failed may end the round
	// again, so it goes last.
	queue := slices.Concat(decisions, others)
	slices.SortStableFunc(queue, func(a, b *approvals.Request) int {
		return n.retries[messageID(a)].due.Compare(n.retries[messageID(b)].due)
	})

	err = n.postAll(ctx, queue)
	if maps.Equal(before, n.posted) {
		return err
	}
	ids := strings.Join(slices.Sorted(maps.Keys(n.posted)), "\n")
	return errors.Join(err, durable.Replace(n.File, []byte(ids)))
}

// listRequests returns the requests that concern the receiver, oldest first.
func (n *notifier) listRequests(v *fsm.View) (wanted []approvals.Request, err error) {
	var filter approvals.RequestFilter
	for {
		page, next, err := v.Approvals().Requests(filter, time.Now().UnixMilli(), fsm.PageMax)
		if err != nil {
			return nil, err
		}

		wanted = append(wanted, slices.DeleteFunc(page, func(r approvals.Request) bool { return !n.wants(&r) })...)
		if next == "" {
			slices.SortFunc(wanted, func(a, b approvals.Request) int { return cmp.Compare(a.Entry, b.Entry) })
			return wanted, nil
		}
		filter.After = next
	}
}

// postAll posts the messages whose backoff and rate allow it, and plans a round for the rest. It returns the last
// error.
func (n *notifier) postAll(ctx context.Context, calls []*approvals.Request) (failure error) {
	began := time.Now()
	for i, call := range calls {
		if !n.Leads() {
			break
		}

		id := messageID(call)
		earlier, isRetry := n.retries[id]
		if time.Now().Before(earlier.due) {
			n.scheduleRound(earlier.due)
			continue
		}
		if !isRetry && !isDecided(call) && !n.allowPost(call) {
			continue
		}

		err := n.post(ctx, call)
		if err == nil {
			n.posted[id] = true
		} else {
			failure = err
			n.backOff(id)
		}

		// Try only one message in each round if the receiver is down or overloaded. And retries must not delay a new
		// message, which only the next round finds.
		isDown := err != nil && !errors.Is(err, errRefused)
		isSlow := (isRetry || err != nil) && time.Since(began) >= pollInterval
		if (isDown || isSlow) && i+1 < len(calls) {
			n.scheduleRound(time.Now())
			break
		}
	}
	return failure
}

// backOff delays the next attempt at a message that could not be posted.
func (n *notifier) backOff(id string) {
	next := n.retries[id]
	next.failures++
	next.due = time.Now().Add(periodic.Backoff(pollInterval, rescanInterval, next.failures))

	n.retries[id] = next
	n.scheduleRound(next.due)
}

// scheduleRound makes a round due at the given time, unless one is due earlier.
func (n *notifier) scheduleRound(at time.Time) {
	if at.Before(n.due) {
		n.due = at
	}
}

func isDecided(call *approvals.Request) bool {
	return call.State == outcome.RequestApproved || call.State == outcome.RequestRejected
}

// allowPost counts a post, if the rates of the call's agent and conversation allow one.
func (n *notifier) allowPost(call *approvals.Request) bool {
	agent := senderOf(call)
	if !n.isWithinRate(agent, PostsPerMinute) {
		return false
	}

	if call.Conversation != "" {
		conversation := agent
		conversation.conversation = call.Conversation
		if !n.isWithinRate(conversation, ConversationPostsPerMinute) {
			return false
		}
		n.recent[conversation] = append(n.recent[conversation], time.Now())
	}

	n.recent[agent] = append(n.recent[agent], time.Now())
	return true
}

// isWithinRate reports whether a sender has room for another post. If not, it plans a round for when it has.
func (n *notifier) isWithinRate(from sender, perMinute int) bool {
	times := n.recent[from]
	if len(times) < perMinute {
		return true
	}

	n.scheduleRound(times[0].Add(time.Minute))
	return false
}

func (n *notifier) forgetOldPosts() {
	for from, times := range n.recent {
		n.recent[from] = slices.DeleteFunc(times, func(at time.Time) bool { return time.Since(at) >= time.Minute })
		if len(n.recent[from]) == 0 {
			delete(n.recent, from)
		}
	}
}
