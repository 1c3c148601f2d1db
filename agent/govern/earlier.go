package govern

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
)

// A condition can read the earlier tool calls of its conversation. The store keeps them only while a rule needs them.

// AsEarlier returns a call that has succeeded, as the conditions of later calls see it.
func (j *Judge) AsEarlier(c *Call, at time.Time) condition.EarlierCall {
	var names []string
	if declared := withDeclaration(j.tools, c).Declared; declared != nil {
		names = declared.Keep
	}

	call := condition.EarlierCall{Tool: c.Tool, At: at, Done: true}
	if kept := condition.Keep(c.Input, names); !secret.Contains(kept.Canonical()) {
		call.Args = kept
	}
	return call
}

// newEarlier returns what the store keeps of a call if it is allowed. A private call may have the words of a memory.
func (g *Governor) newEarlier(judge *Judge, call *Call, at time.Time, private bool) *store.EarlierCall {
	kept := &store.EarlierCall{Key: g.earlierKey(call), Tool: call.Tool, Millis: at.UnixMilli()}
	if args := judge.AsEarlier(call, at).Args; !private && args.Kind() == pci.ObjectKind {
		kept.Args = args.Canonical()
	}
	return kept
}

// earlierKey is equal for a call and its repeats, also at a hook after the gateway.
func (g *Governor) earlierKey(call *Call) string {
	return homefile.KeyOf(call.ID + "\x00" + g.gist(call.Tool, call.Input))
}

// keepAsEarlier adds a call that may run to its conversation. record is the id under which its result will be logged.
func (att *attempt) keepAsEarlier(tx *store.Tx, record string) {
	if kept := att.ruled.earlier; kept != nil {
		kept.Record = record
		tx.AddEarlier(att.call.Session, *kept)
	}
}

// earlierThan returns the calls of a conversation that have run or may be running.
func (g *Governor) earlierThan(call *Call) ([]condition.EarlierCall, error) {
	var stored []store.EarlierCall
	var complete bool
	var first *pendingCall

	unjudged := g.unjudged(call)
	err := g.Store.View(func(tx *store.Tx) {
		stored, complete = tx.Earlier(call.Session)
		first = g.findFirstIntegration(tx, unjudged)
	})
	if err != nil {
		return nil, fmt.Errorf("read the earlier calls: %w", err)
	}
	if !complete {
		return nil, fmt.Errorf("this conversation has more than %d calls, or its first ones are forgotten: "+
			"begin a new one", store.EarlierMax)
	}

	// A call must not find itself: neither its first attempt, nor what another integration has made of it.
	ownKey := g.earlierKey(call)
	mayBeRepeat := call.ID != "" && call.mayRepeat()

	calls := make([]condition.EarlierCall, 0, len(stored))
	for _, other := range stored {
		isFirstAttempt := mayBeRepeat && other.Key == ownKey && other.Result == ""
		isItself := isFirstAttempt || (first != nil && first.Record == other.Record)
		if isItself || other.Result == store.ResultRefused || other.Result == store.ResultBlocked {
			continue
		}

		args, _ := ParseInput([]byte(other.Args)) // null, if they are not known
		calls = append(calls, condition.EarlierCall{
			Tool: other.Tool,
			At:   time.UnixMilli(other.Millis),
			Done: other.Result == store.ResultDone,
			Args: args,
		})
	}
	return calls, nil
}

// lockConversation keeps two simultaneous calls from both finding that they are the first. It locks nothing unless a
// rule about the call's tool may read earlier calls. The conversations share 256 files.
func (g *Governor) lockConversation(ctx context.Context, call *Call) (unlock func(), err error) {
	judge, _ := g.liveJudge() // judging the call reports the error
	if effect.Decide(judge.earlierReaders, effect.Call{Tool: call.Tool}).Verdict == effect.Allow {
		return func() {}, nil
	}

	lock, err := durable.Lock(ctx, g.Path("locks", "earlier-"+homefile.KeyOf(call.Session)[:2]), durable.LockPoll)
	if err != nil {
		return nil, err
	}
	return func() { _ = lock.Close() }, nil
}

// earlierReaders returns the rules that may read earlier calls, reduced to their tools. p may be nil.
func earlierReaders(p *settings.Policy) []effect.Rule {
	if p == nil {
		return nil
	}

	readers := earlierReaders(p.Floor)
	for _, rule := range slices.Concat(p.Rules, constitution.Stack(p.Person).Rules) {
		if condition.MayReadEarlier(rule.When.Text) {
			tools := effect.Match{Tool: rule.Match.Tool, UnlessTool: rule.Match.UnlessTool}
			readers = append(readers, effect.Rule{Decision: rule.Decision, Match: tools})
		}
	}
	return readers
}
