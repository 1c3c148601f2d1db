package record

import (
	"context"
	"encoding/json"
	"os"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/durable"
)

// The region recognizes a repeated payment by its idempotency key. A call without a conversation has none, so the home
// remembers its recent payments too. Equal ones may be those of two customers, so they are never treated as retries.

// Limits of what a home remembers about equal payments.
const (
	paymentTTL = time.Hour
	payersMax  = 64
)

// payment is the latest of one owner's equal payments. Its names are keyed digests, or "" if they are not known.
type payment struct {
	Record       string    `json:"record"`
	At           time.Time `json:"at"`
	Conversation string    `json:"conversation,omitempty"`
	User         string    `json:"user,omitempty"`
}

func (r *Recorder) newPayment(call *policy.Call) (paid payment) {
	owner := call.Owner()
	if owner.IsNamed {
		paid.Conversation = r.home.KeyedDigest("payer", owner.Name)[:16]
	}
	if owner.User != "" {
		paid.User = r.home.KeyedDigest("payer", owner.User)[:16]
	}
	return paid
}

// paymentKey is the store key of an agent's payments with the same tool and arguments.
func (r *Recorder) paymentKey(call *policy.Call) string {
	return r.home.KeyedDigest("payment", call.ContentDigest(r.home.AgentID(call.Agent)))
}

func recentPayments(tx *store.Tx, key string) (all []payment) {
	_ = json.Unmarshal([]byte(tx.Response(key).Summary), &all) // usually there are none
	return slices.DeleteFunc(all, func(p payment) bool { return time.Since(p.At) > paymentTTL })
}

// notePayment remembers an attempt that may run, if it pays. record is the ID under which its result is logged.
func (r *Recorder) notePayment(tx *store.Tx, att *Attempt, record string) {
	if !effect.MovesMoney(att.Ruling.Effects) {
		return
	}

	key, paid := r.paymentKey(att.Call), r.newPayment(att.Call)
	paid.Record, paid.At = record, att.Began
	all := append(slices.DeleteFunc(recentPayments(tx, key), func(p payment) bool {
		return p.Conversation == paid.Conversation && p.User == paid.User
	}), paid)
	tx.PutResponse(key, store.Response{Summary: string(homefile.Marshal(all[max(len(all)-payersMax, 0):]))})
}

// MayRepeatPayment reports whether the home has recently allowed an equal payment that may be of the same owner, and
// that the region cannot match with this one. It also returns true if the store is unreadable.
func (r *Recorder) MayRepeatPayment(call *policy.Call) (repeats bool) {
	own := r.newPayment(call)
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	// Within a conversation, the key tells a repeat from a retry or a further step. Behind the gateway, an SDK has it.
	hasKey := call.Key != "" || (call.Declared != nil && call.Declared.IdempotentMillis > 0)

	err := r.home.Store.View(func(tx *store.Tx) {
		others := slices.DeleteFunc(recentPayments(tx, r.paymentKey(call)), func(p payment) bool {
			isKeyed := hasKey && own.Conversation != "" && p.Conversation != ""
			return isKeyed || differ(p.Conversation, own.Conversation) || differ(p.User, own.User)
		})
		if len(others) == 0 {
			return
		}

		// A call must not find itself: neither its first attempt, nor its record from another integration.
		probe := r.newUnevaluatedAttempt(call)
		itself := []*Pending{r.findFirstIntegration(tx, probe)}
		for _, pending := range pendingWithSameKey(tx, call) {
			if call.ID != "" && call.MayRepeat() && !pending.Overdue && pending.Input == probe.Pending.Input &&
				pending.belongsTo(probe.Pending.Agent, probe.Pending.Owner) {
				itself = append(itself, pending)
			}
		}
		repeats = !slices.ContainsFunc(itself, func(p *Pending) bool {
			return p != nil && slices.ContainsFunc(others, func(o payment) bool { return o.Record == p.Record })
		})
	})
	return repeats || err != nil
}

// LockPayment waits until no other goroutine or process decides an equal payment. The payments share 256 lock files.
func (r *Recorder) LockPayment(ctx context.Context, call *policy.Call) (*os.File, error) {
	return durable.Lock(ctx, r.home.Path("locks", "payment-"+r.paymentKey(call)[:2]), durable.LockPoll)
}
