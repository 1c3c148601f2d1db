package record

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/internal/durable"
)

// A condition can read the earlier tool calls of its conversation. The store keeps them only while a rule needs them.

// earlierKey identifies a call among the earlier calls. It is equal for its repeats, and at the gateway and a hook.
func earlierKey(active *settings.Settings, call *policy.Call) string {
	return homefile.KeyOf(call.ID + "\x00" + matchDigest(active, call.Dir, call.Tool, call.Input))
}

// historyKey returns the key of the earlier calls of a call's owner. It is a digest, because a conversation's name is
// erasable. It covers the agent, because two programs may both name a conversation "1". It covers the user,
// because several may share a conversation.
func historyKey(active *settings.Settings, call *policy.Call) string {
	owner := call.Owner()
	return active.KeyedDigest("earlier", active.AgentID(call.Agent)+"\x00"+owner.User+"\x00"+owner.Name)
}

// toEarlierCall returns the call as later conditions will see it, or nil if no rule reads earlier calls.
func (att *Attempt) toEarlierCall() *store.EarlierCall {
	if !att.Ruling.Keep {
		return nil
	}
	return &store.EarlierCall{
		Key:    earlierKey(att.settings, att.Call),
		Tool:   att.Call.Tool,
		Millis: att.Began.UnixMilli(),
		Args:   att.Ruling.KeptArguments,
	}
}

// addToEarlierCalls adds an allowed call to its conversation's history. record is the ID under which its result is
// logged.
func (att *Attempt) addToEarlierCalls(tx *store.Tx, record string) {
	kept := att.toEarlierCall()
	if kept == nil {
		return
	}
	kept.Record = record

	owner := att.Call.Owner()
	hasOwnHistory := owner.IsNamed || owner.User != ""
	if hasOwnHistory {
		tx.AddEarlier(historyKey(att.settings, att.Call), *kept)
	}

	// A block links the conversations inside it. A session without a scope, such as a process's default one, does not.
	if !hasOwnHistory || att.Call.Scope != "" {
		tx.AddEarlier(att.Call.Session, *kept)
	}
}

// EarlierCalls returns the calls of a conversation that have run or may be running.
func (r *Recorder) EarlierCalls(call *policy.Call) ([]condition.EarlierCall, error) {
	var stored []store.EarlierCall
	complete := true
	var first *Pending
	repeated := map[string]bool{} // the records that a repeat of this call would share; see [isRepeat]

	probe := r.newUnevaluatedAttempt(call)
	err := r.home.Store.View(func(tx *store.Tx) {
		keys := []string{store.ErasedSession(call.Session), call.Session, historyKey(r.home.Settings, call)}
		for _, key := range keys {
			some, hasAll := tx.EarlierCalls(key)
			stored, complete = append(stored, some...), complete && hasAll
		}

		first = r.findFirstIntegration(tx, probe)
		for _, pending := range pendingWithSameKey(tx, call) {
			repeated[pending.Record] = !pending.Overdue && pending.belongsTo(probe.Pending.Agent, probe.Pending.Owner)
		}
	})
	if err != nil {
		return nil, fmt.Errorf("failed to read earlier calls: %w", err)
	}
	// Fail closed: a condition could miss the one call that it looks for.
	if !complete {
		return nil, fmt.Errorf("this conversation has more than %d calls, "+
			"or its earliest calls are no longer stored: start a new conversation", store.EarlierMax)
	}

	// A call must not find itself: neither its first attempt, nor its record from another integration.
	ownKey := earlierKey(r.home.Settings, call)
	mayBeRepeat := call.ID != "" && call.MayRepeat()

	// A call may be in both histories.
	slices.SortStableFunc(stored, func(a, b store.EarlierCall) int { return cmp.Compare(a.Millis, b.Millis) })
	seen := map[string]bool{}
	calls := make([]condition.EarlierCall, 0, len(stored))
	for _, other := range stored {
		if seen[other.Record] {
			continue
		}
		seen[other.Record] = true

		isFirstAttempt := mayBeRepeat && other.Key == ownKey && repeated[other.Record]
		isItself := isFirstAttempt || (first != nil && first.Record == other.Record)
		if isItself || other.Result == store.ResultRefused || other.Result == store.ResultBlocked {
			continue
		}

		args, _ := policy.ParseInput([]byte(other.Args)) // null, if they are not known
		calls = append(calls, condition.EarlierCall{
			Tool: other.Tool,
			At:   time.UnixMilli(other.Millis),
			Done: other.Result == store.ResultDone,
			Args: args,
		})
	}
	return calls, nil
}

// LockEarlierCalls waits until no other goroutine or process evaluates a call of the same conversation or session. That
// keeps two simultaneous calls from both finding that they are the first. All of them share 256 lock files.
func (r *Recorder) LockEarlierCalls(ctx context.Context, call *policy.Call) (unlock func(), err error) {
	var held []*os.File
	unlock = func() {
		for _, lock := range held {
			_ = lock.Close() // nothing was written to it
		}
	}

	// A fixed order prevents a deadlock.
	shards := []string{homefile.KeyOf(call.Owner().Name)[:2], homefile.KeyOf(call.Session)[:2]}
	slices.Sort(shards)
	for _, shard := range slices.Compact(shards) {
		lock, err := durable.Lock(ctx, r.home.Path("locks", "earlier-"+shard), durable.LockPoll)
		if err != nil {
			unlock()
			return nil, err
		}
		held = append(held, lock)
	}
	return unlock, nil
}
