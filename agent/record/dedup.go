package record

import (
	"context"
	"os"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/durable"
)

// An integration may send one call twice, for example after it lost the response. The stored responses say which calls
// are recorded already. An agent may find a way to write them, so they never determine a verdict: a repeat is evaluated
// again, and is not recorded if it gets the same decision. A call without an ID has no repeats.

// dedupKeys are digests that are equal for a message and its repeats. They ignore the agent, which two integrations may
// name differently.
type dedupKeys struct {
	attempt string
	result  string // it ignores the directory, which the call may have changed
}

// dedupKeysOf returns the keys under which the responses to a call's attempt and to its result are stored.
func (r *Recorder) dedupKeysOf(call *policy.Call) dedupKeys {
	const digits = 32
	names := homefile.Marshal([]string{call.Session, call.ID, call.Tool})
	result := r.home.KeyedDigest("repeat", string(call.Input.AppendCanonical(names)))[:digits]
	return dedupKeys{attempt: r.home.KeyedDigest("question", result+call.Dir)[:digits], result: result}
}

// decision is what an agent is told about an attempt.
type decision struct {
	verdict    effect.Verdict
	approvalID string
}

// summary is equal for two decisions that need only one record.
func (d decision) summary() string { return string(d.verdict) + d.approvalID }

// isRepeat reports whether an attempt needs no record, because the call's last attempt got the same decision.
func isRepeat(tx *store.Tx, att *Attempt, last store.Response, decided decision) bool {
	// A changed decision, a step of its own, or an integration that never repeats make this a new attempt.
	if last.Summary != decided.summary() || att.Pending.InLedger() || !att.Call.MayRepeat() {
		return false
	}

	// [Recorder.storeAlreadyRequested] deduplicates pending approvals. A step that the region has refused has its own
	// ledger entry, and so needs its own log line.
	if att.Awaits != nil || att.Refused {
		return false
	}
	if decided.verdict == effect.Deny {
		return true
	}

	// If the earlier call has a result or is overdue, this decision lets it run again. And if another agent or process
	// sent it, these are two calls that happen to have one ID.
	earlier := readPending(tx, att.Pending.Key, last.Record)
	return earlier != nil && !earlier.Overdue && earlier.belongsTo(att.Pending.Agent, att.Pending.Owner)
}

// LockCall waits until no other goroutine or process evaluates a call with this ID. The calls share 256 lock files.
func (r *Recorder) LockCall(ctx context.Context, call *policy.Call) (*os.File, error) {
	name := homefile.KeyOf(call.Session + "\x00" + call.ID)[:2]
	return durable.Lock(ctx, r.home.Path("locks", name), durable.LockPoll)
}
