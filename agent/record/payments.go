package record

import (
	"cmp"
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

const (
	paymentTTL  = time.Hour
	paymentsMax = 64 // in one list
)

// payer is the owner of a payment. Its names are keyed digests, or "" if they are not known.
type payer struct {
	Conversation string `json:"conversation,omitempty"`
	User         string `json:"user,omitempty"`
	Generated    string `json:"generated,omitempty"` // the conversation that a framework has made up
	Step         string `json:"step,omitempty"`      // only with Generated, because otherwise the keys differ

	// FrameworkUser is not compared with User, which may be another name for the same person.
	FrameworkUser string `json:"framework_user,omitempty"`
}

// keyedConversation returns the conversation that the payer's idempotency keys cover, or "".
func (p payer) keyedConversation() string { return cmp.Or(p.Generated, p.Conversation) }

// differsFrom reports whether two payers are known to be different.
func (p payer) differsFrom(other payer) bool {
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	isOtherStep := p.Conversation != "" && p.Conversation == other.Conversation && p.Step != other.Step
	isOtherUser := differ(p.User, other.User) || differ(p.FrameworkUser, other.FrameworkUser)
	return isOtherStep || isOtherUser || differ(p.Conversation, other.Conversation)
}

func (r *Recorder) payerOf(call *policy.Call) (p payer) {
	const digits = 16
	owner := call.Owner()
	if owner.IsNamed {
		p.Conversation = r.home.KeyedDigest("payer", owner.Name)[:digits]
	}
	if call.IsGenerated {
		p.Generated, p.Conversation = p.Conversation, ""
		if owner.Budget != owner.Name { // the application's own name for the conversation
			p.Conversation = r.home.KeyedDigest("payer", owner.Budget)[:digits]
		}
		if call.Step != "" {
			p.Step = r.home.KeyedDigest("payer", call.Step)[:digits]
		}
	}
	if owner.User != "" {
		p.User = r.home.KeyedDigest("payer", owner.User)[:digits]
	}
	if call.FrameworkUser != "" {
		p.FrameworkUser = r.home.KeyedDigest("payer", call.FrameworkUser)[:digits]
	}
	return p
}

// payment is a payment that may have run.
type payment struct {
	payer
	Record string    `json:"record"`
	Until  time.Time `json:"until"`
	Key    string    `json:"key,omitempty"` // see [policy.Repeat.Key]
}

// PaymentNote is what a pending payment knows about its place among the equal ones.
type PaymentNote struct {
	Lists  []string       `json:"lists,omitempty"`  // the [paymentLists] that have it
	Key    string         `json:"key,omitempty"`    // under which the region knows it, or ""
	Repeat *policy.Repeat `json:"repeat,omitempty"` // as its first attempt has found
}

// paymentLists has the store keys of the lists of an agent's payments with the same tool and arguments. A payer also
// has a list of their own, so that other customers' payments cannot push theirs out.
type paymentLists struct{ all, own, anonymous string }

func (r *Recorder) paymentListsOf(call *policy.Call) paymentLists {
	all := r.home.KeyedDigest("payment", call.ContentDigest(r.home.AgentID(call.Agent)))
	keyOf := func(p payer) string { return all + " " + p.Conversation + " " + p.User + p.FrameworkUser }
	return paymentLists{all: all, own: keyOf(r.payerOf(call)), anonymous: keyOf(payer{})}
}

func (l paymentLists) keys() []string { return []string{l.all, l.own, l.anonymous} }

func readPayments(tx *store.Tx, key string) (list []payment) {
	_ = json.Unmarshal([]byte(tx.Response(key).Summary), &list) // usually there are none
	return slices.DeleteFunc(list, func(p payment) bool { return time.Now().After(p.Until) })
}

func writePayments(tx *store.Tx, key string, list []payment) {
	latest := list[max(len(list)-paymentsMax, 0):]
	tx.PutResponse(key, store.Response{Summary: string(homefile.Marshal(latest))})
}

// notePayment remembers an attempt that may run, if it pays. pending is its call, which may be that of another
// integration. The caller must save it afterward.
func (r *Recorder) notePayment(tx *store.Tx, att *Attempt, pending *Pending) {
	if !effect.MovesMoney(att.Ruling.Effects) || att.Call.IsRepeatable() {
		return
	}

	// The first integration may know more about the payer, so a second one adds the call only under another agent.
	note := &pending.Payment
	lists := r.paymentListsOf(att.Call)
	if slices.Contains(note.Lists, lists.all) {
		return
	}
	if note.Lists == nil {
		note.Key = cmp.Or(note.Key, att.Ruling.LinkKey)
		note.Repeat = att.Ruling.KeylessRepeat
	}

	paid := payment{payer: r.payerOf(att.Call), Record: pending.Record, Until: att.Began.Add(paymentTTL), Key: note.Key}
	for _, key := range []string{lists.all, lists.own} {
		writePayments(tx, key, append(readPayments(tx, key), paid))
		note.Lists = append(note.Lists, key)
	}
}

// forgetPayment forgets the payment of a call that has not run.
func (p *Pending) forgetPayment(tx *store.Tx) {
	isOwn := func(paid payment) bool { return paid.Record == p.Record }
	for _, key := range p.Payment.Lists {
		writePayments(tx, key, slices.DeleteFunc(readPayments(tx, key), isOwn))
	}
}

// prepareRepeatRequest precedes the request of a held repeat. It remembers the equal payments for as long as the
// request can wait, or else a retry would run after an hour although an approver has rejected it.
func (r *Recorder) prepareRepeatRequest(tx *store.Tx, att *Attempt) error {
	if att.Ruling.KeylessRepeat == nil || att.Awaits == nil {
		return nil
	}

	own := r.payerOf(att.Call)
	for _, key := range r.paymentListsOf(att.Call).keys() {
		list := readPayments(tx, key)
		for i := range list {
			if !list[i].differsFrom(own) {
				list[i].Until = att.Began.Add(att.Ruling.LongestWait())
			}
		}
		writePayments(tx, key, list)
	}

	// The region must see the earlier payment first, even if that is still running.
	for _, earlier := range decodeToolCalls(tx.AllPending()) {
		if key := earlier.Payment.Key; key != "" && key == att.Ruling.LinkKey && !earlier.InLedger() {
			return r.queueDecision(tx, earlier)
		}
	}
	return nil
}

// FindRepeat returns nil unless the home has recently allowed an equal payment that may be of the same owner, and that
// the region cannot match with this one. An unreadable store counts as such a payment.
func (r *Recorder) FindRepeat(call *policy.Call) (repeat *policy.Repeat) {
	if call.IsRepeatable() {
		return nil
	}

	// Within a conversation, the key tells a repeat from a retry or a further step. Behind the gateway, an SDK has it.
	own := r.payerOf(call)
	hasKey := own.keyedConversation() != "" && (call.Key != "" || call.IsIdempotent())
	isRelated := func(p payment) bool {
		return !p.differsFrom(own) && (!hasKey || p.keyedConversation() != own.keyedConversation())
	}

	err := r.home.Store.View(func(tx *store.Tx) {
		// A call must not find itself, so it stays what it was at first.
		if itself := r.findOwnPending(tx, call); itself != nil && itself.Payment.Lists != nil {
			repeat = itself.Payment.Repeat
			return
		}

		for _, key := range r.paymentListsOf(call).keys() {
			list := readPayments(tx, key)
			if i := slices.IndexFunc(list, isRelated); i >= 0 {
				repeat = &policy.Repeat{Key: list[i].Key}
				return
			}
		}
	})
	if err != nil {
		return &policy.Repeat{}
	}
	return repeat
}

// findOwnPending returns a call's record from another integration, or its running first attempt, or nil.
func (r *Recorder) findOwnPending(tx *store.Tx, call *policy.Call) *Pending {
	probe := r.newUnevaluatedAttempt(call)
	if first := r.findFirstIntegration(tx, probe); first != nil || call.ID == "" || !call.MayRepeat() {
		return first
	}

	own := probe.Pending
	for _, pending := range pendingWithSameKey(tx, call) {
		if !pending.Overdue && pending.Input == own.Input && pending.belongsTo(own.Agent, own.Owner) {
			return pending
		}
	}
	return nil
}

// LockPayment waits until no other goroutine or process decides an equal payment. The payments share 256 lock files.
func (r *Recorder) LockPayment(ctx context.Context, call *policy.Call) (*os.File, error) {
	return durable.Lock(ctx, r.home.Path("locks", "payment-"+r.paymentListsOf(call).all[:2]), durable.LockPoll)
}
