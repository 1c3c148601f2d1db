package approvals_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

const (
	asksFinance = "- {name: payment, ask: {does: pays}, by: 'team:finance'}\n"
	deniesAbove = "- {name: daily, deny: {does: pays}, above: {sum: amount, limit: 100, per: day}}\n"
	asksAbove   = "- {name: soft, ask: {does: pays}, above: {sum: amount, limit: 100, per: day}, by: 'team:finance'}\n"

	retryWindowMillis = 120 * fsmrig.Minute
)

// paymentRig is a region whose tools refund, credit and ticket are idempotent, unlike wire.
type paymentRig struct{ fsmrig.RefundRig }

func declarePayments(windowMillis int64) func(*federation.Document) {
	return func(d *federation.Document) {
		idempotent := effect.Declaration{Does: "pays", IdempotentMillis: windowMillis}
		d.Constitution.Tools = effect.Declarations{"refund": idempotent, "credit": idempotent, "wire": {Does: "pays"}}
		d.Constitution.Tools["ticket"] = effect.Declaration{Does: "changes", IdempotentMillis: windowMillis}
	}
}

func newPaymentRig(t *testing.T, rules string) paymentRig {
	r := fsmrig.NewRefundRig(t, rules, declarePayments(retryWindowMillis), fsmtest.ShortHistory)
	t.Cleanup(r.MustPassFsck)
	return paymentRig{r}
}

// advanceTo sets the clock forward, and renews the leases of both instances on the way.
func (r paymentRig) advanceTo(millis int64) {
	for r.Now+grant.LeaseMillis/2 <= millis {
		r.Now += grant.LeaseMillis / 2
		r.MustAccept(r.RenewProof("one"), r.RenewProof("two"))
	}
	r.Now = millis
}

// payment is an attempt of a call. Its call ID is that of its amount.
type payment struct {
	instance, tool, key string
	amount              int64
	isPrivate           bool
	more                []any // further fields of its data
}

func paymentOf(tool string, amount int64) payment {
	return payment{instance: "one", tool: tool, key: "key", amount: amount}
}

func (p payment) with(more ...any) payment {
	p.more = slices.Concat(p.more, more)
	return p
}

func (p payment) withKey(key string) payment {
	p.key = key
	return p
}

func (p payment) approved() payment {
	return p.with("approval", fmt.Sprintf("%x", fsmrig.RefundCallID(p.amount)))
}

// want submits a payment, and checks its verdict, as in "allowed, retry of 7" or "denied: approval-spent".
func (r paymentRig) want(p payment, format string, args ...any) fsm.Receipt {
	r.T.Helper()
	digestOf := func(text string) map[string]any {
		return attachment.Digest{SHA256: fsmrig.AttachmentSum(text), Length: 9}.Fields()
	}

	input := digestOf(fmt.Sprint(p.amount))
	analysis := fsmrig.AnalysisWithAmount(p.amount)
	if p.isPrivate {
		input = map[string]any{"digest": fmt.Sprint(r.Index), "ref": "00"}
		analysis = nil
	}

	fields := p.with("input", input, "meta", map[string]any{"key": digestOf(p.key)}).more
	fields = append(fields, "amounts", map[string]any{"amount": p.amount * effect.AmountUnit})
	receipt := r.SubmitWithAnalysis(r.CallProof(p.instance, p.tool, fields...), analysis)

	got := strings.TrimSuffix(string(receipt.Verdict)+", "+outcome.DescribeEarlier(receipt.Retries, receipt.Repeats), ", ")
	if receipt.Verdict == outcome.Denied {
		got = "denied: " + receipt.Reason
	}
	if want := fmt.Sprintf(format, args...); got != want {
		r.T.Fatalf("the payment %+v is %s, want %s", p, got, want)
	}
	return receipt
}

// request submits a payment that requests approval, and returns its pending request.
func (r paymentRig) request(p payment, format string, args ...any) *approvals.Request {
	r.T.Helper()
	r.want(p.with("request", fsmrig.RefundRequestData(p.amount)), format, args...)
	return r.WantRequestState(p.amount, outcome.RequestPending)
}

// approve lets a member of the team finance approve a request for an hour.
func (r paymentRig) approve(request *approvals.Request) {
	r.T.Helper()
	r.MustAccept(r.ApproveProof("fay", request, "binding", bindingOf(request)))
}

func bindingOf(request *approvals.Request) string {
	return fmt.Sprintf("%x", attachment.Binding(request.Data))
}

func TestRetry_IsChargedOnce(t *testing.T) {
	r := newPaymentRig(t, deniesAbove)
	refund := paymentOf("refund", 90)
	first := r.want(refund, "allowed").Index

	refund.instance = "two"
	r.want(refund, "allowed, retry of %d", first)
	r.want(refund.with("directories", map[string]any{"dir": "/other"}), "allowed, retry of %d", first)

	// The rest of the limit is still there, and a retry passes when it is used up.
	r.want(paymentOf("refund", 10), "allowed")
	r.want(refund, "allowed, retry of %d", first)
}

func TestRetry_RequiresEqualCall(t *testing.T) {
	r := newPaymentRig(t, deniesAbove)
	r.want(paymentOf("refund", 90), "allowed")

	private := paymentOf("refund", 90)
	private.isPrivate = true
	for _, other := range []payment{
		paymentOf("refund", 90).withKey("other"), paymentOf("refund", 91), paymentOf("credit", 90), private,
	} {
		r.want(other, "denied: fate-rule-denies")
	}

	r.MustAccept(r.RegisterAgentProof(fsmrig.FirstOperator, "other"))
	foreign := paymentOf("refund", 90)
	foreign.instance = "other"
	r.want(foreign, "allowed")
}

func TestRetry_OfPrivateInputIsRepeat(t *testing.T) {
	r := newPaymentRig(t, deniesAbove)
	ticket := paymentOf("ticket", 1)
	ticket.isPrivate = true
	r.want(ticket, "held, repeat of %d", r.want(ticket, "allowed").Index)
}

func TestRetry_EndsAtLimit(t *testing.T) {
	r := newPaymentRig(t, deniesAbove)
	refund := paymentOf("refund", 1)
	first := r.want(refund, "allowed").Index
	for range approvals.RetriesMax {
		r.want(refund, "allowed, retry of %d", first)
	}
	r.want(refund, "held, repeat of %d", first)
}

func TestRetry_EndsWithWindow(t *testing.T) {
	for name, c := range map[string]struct{ laterWindow, end int64 }{
		"the same policy": {retryWindowMillis, retryWindowMillis},
		"a longer window": {2 * retryWindowMillis, retryWindowMillis},
		"a shorter one":   {10 * fsmrig.Minute, 10 * fsmrig.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			r := newPaymentRig(t, deniesAbove)
			refund := paymentOf("refund", 1)
			began := r.Now
			first := r.want(refund, "allowed").Index
			if c.laterWindow != retryWindowMillis {
				fsmrig.WantAccepted(t, r.Adopt(r.Fed.Next(declarePayments(c.laterWindow))))
			}

			r.advanceTo(began + c.end - 1)
			r.want(refund, "allowed, retry of %d", first)
			r.Now++
			r.want(refund, "held, repeat of %d", first)

			// Setting the clock back reopens nothing.
			r.Now -= fsmrig.Minute
			r.want(refund, "held, repeat of %d", first)
		})
	}
}

func TestRetry_ObeysNewRules(t *testing.T) {
	r := newPaymentRig(t, deniesAbove)
	refund := paymentOf("refund", 1)
	first := r.want(refund, "allowed").Index

	r.MustAccept(r.SetRulesProof("- {name: look, ask: {tool: refund}}\n"))
	r.want(refund, "held, retry of %d", first)
	r.MustAccept(r.SetRulesProof("- {name: stop, deny: {tool: refund}}\n"))
	r.want(refund, "denied: fate-rule-denies")
}

func TestRetry_ReusesApproval(t *testing.T) {
	for name, rule := range map[string]string{"a rule": asksFinance, "a limit": asksAbove} {
		t.Run(name, func(t *testing.T) {
			r := newPaymentRig(t, rule)
			refund := paymentOf("refund", 900)
			r.approve(r.request(refund, "held"))
			first := r.want(refund.approved(), "allowed")

			// Every instance finds the approval, but no approver sees it.
			r.WantRequestState(900, outcome.RequestApproved)
			if inbox := r.ListRequests(approvals.RequestFilter{}); len(inbox) > 0 {
				t.Errorf("the inbox has %+v, want nothing", inbox)
			}

			retry := r.want(refund.approved(), "allowed, retry of %d", first.Index)
			if retry.Ruling.Grant != first.Ruling.Grant {
				t.Errorf("the retry names the approval in entry %d, want %d", retry.Ruling.Grant, first.Ruling.Grant)
			}
			r.want(refund, "held, retry of %d", first.Index)

			r.advanceTo(r.Now + 60*fsmrig.Minute)
			r.WantRequestState(900, "")
			r.want(refund.approved(), "denied: approval-spent")

			r.approve(r.request(refund, "held, retry of %d", first.Index))
			r.want(refund.approved(), "allowed, retry of %d", first.Index)
			r.want(refund.approved(), "allowed, retry of %d", first.Index)
		})
	}
}

func TestRetry_ReusesApprovalOnlyForItsCall(t *testing.T) {
	r := newPaymentRig(t, deniesAbove)
	refund := paymentOf("refund", 9)
	sibling := refund.withKey("sibling")
	r.want(sibling, "allowed")

	r.MustAccept(r.SetRulesProof(asksFinance))
	r.approve(r.request(refund, "held"))
	first := r.want(refund.approved(), "allowed").Index

	deletes := fsmrig.EffectsData([]effect.Effect{{Does: effect.Delete, What: effect.Data, Where: effect.Remote}})
	for _, other := range []payment{
		refund.withKey("new"), sibling, refund.with("effects", deletes), refund.with("directories", map[string]any{"dir": "/"}),
	} {
		r.want(other.approved(), "denied: approval-spent")
	}

	r.MustAccept(r.SetRulesProof("- {name: payment, ask: {does: pays}, by: 'team:legal'}\n"))
	r.want(refund.approved(), "denied: approval-spent")
	r.MustAccept(r.SetRulesProof(asksFinance))
	r.want(refund.approved(), "allowed, retry of %d", first)

	r.MustAccept(r.EndApprovalProof("fay", r.request(refund, "held, retry of %d", first)))
	r.want(refund.approved(), "denied: request-rejected")
}

func TestRepeat_GoesToTeamOfPaymentRule(t *testing.T) {
	r := newPaymentRig(t, asksAbove)
	wire := paymentOf("wire", 30)
	first := r.want(wire, "allowed").Index

	request := r.request(wire, "held, repeat of %d", first)
	if want := []string{"repeat", "soft"}; !slices.Equal(request.Rules, want) {
		t.Errorf("the request has the rules %q, want %q", request.Rules, want)
	}
	if want := []string{"team:finance"}; !slices.Equal(request.By, want) {
		t.Errorf("the request needs %q, want %q", request.By, want)
	}
	if request.RepeatedKey != fsmrig.AttachmentSum("key") {
		t.Errorf("the request has the key %x, want that of the call", request.RepeatedKey)
	}

	// The approval is for one repeat under this key, which is charged again.
	r.approve(request)
	r.want(wire.withKey("new").approved(), "denied: approval-differs")
	second := r.want(wire.approved(), "allowed, repeat of %d", first).Index
	r.want(wire.approved(), "denied: approval-spent")
	r.want(wire, "held, repeat of %d", second)
	r.want(paymentOf("wire", 41), "held")
}

func TestRepeat_IsNotCoveredByEarlierApproval(t *testing.T) {
	for name, hasRequest := range map[string]bool{"of a request": true, "given in advance": false} {
		t.Run(name, func(t *testing.T) {
			r := newPaymentRig(t, deniesAbove)
			wire := paymentOf("wire", 30)
			request := r.request(wire, "held")
			if !hasRequest {
				r.MustAccept(r.EndApprovalProof("one", request))
				request.Entry = 0
			}
			r.MustAccept(r.ApproveProof("boss", request, "binding", bindingOf(request)))

			r.want(wire, "allowed")
			r.want(wire.approved(), "denied: approval-differs")
		})
	}
}

func TestGrant_OfPaymentIsSingleUse(t *testing.T) {
	r := newPaymentRig(t, "- {name: payment, ask: {does: pays}}\n")
	wire := paymentOf("wire", 30)
	request := r.request(wire, "held")
	r.MustAccept(r.ApproveProof("boss", request, "binding", bindingOf(request), "once", false))

	r.want(wire.approved(), "allowed")
	r.want(wire.withKey("new").approved(), "denied: approval-spent")
}

func TestSweep_ForgetsKeysAndSpentApprovals(t *testing.T) {
	r := newPaymentRig(t, asksFinance)
	refund := paymentOf("refund", 900)
	r.approve(r.request(refund, "held"))
	r.want(refund.approved(), "allowed")

	wantAfter := func(days int, keys, spent int) {
		t.Helper()
		advanceDays(r.RefundRig, days)
		if got := len(r.Records("Skeyed/")); got != keys {
			t.Errorf("after %d more days the state has %d keys, want %d", days, got, keys)
		}
		if got := len(r.Records("Sredeemed/")); got != spent {
			t.Errorf("after %d more days the state has %d spent approvals, want %d", days, got, spent)
		}
	}
	wantAfter(0, 1, 1)
	wantAfter(30, 1, 0)
	wantAfter(3, 0, 0)
}

func TestRetry_ApprovalDoesNotCoverNewKey(t *testing.T) {
	r := newPaymentRig(t, deniesAbove)
	refund := paymentOf("refund", 9)
	first := r.want(refund, "allowed").Index

	r.MustAccept(r.SetRulesProof(asksFinance))
	r.approve(r.request(refund, "held, retry of %d", first))

	r.want(refund.withKey("new").approved(), "denied: approval-differs")
	r.want(refund.approved(), "allowed, retry of %d", first)
}

func TestRetry_EndsByLeaderClockIfLogTimeWasAhead(t *testing.T) {
	r := newPaymentRig(t, deniesAbove)
	r.Now += fsmrig.Minute
	r.RegisterAgent("later")
	r.Now -= fsmrig.Minute

	refund := paymentOf("refund", 1)
	began := r.Now
	first := r.want(refund, "allowed").Index

	r.advanceTo(began + retryWindowMillis - 1)
	r.want(refund, "allowed, retry of %d", first)
	r.Now++
	r.want(refund, "held, repeat of %d", first)
}

func TestSweep_KeepsSpentApprovalUntilItExpires(t *testing.T) {
	r := paymentRig{fsmrig.NewRefundRig(t, asksFinance, declarePayments(7*fsmrig.Day), fsmtest.ShortHistory)}
	refund := paymentOf("refund", 900)
	request := r.request(refund, "held")
	r.MustAccept(r.ApproveProof("fay", request, "binding", bindingOf(request), "until", r.Now+6*fsmrig.Day))
	r.want(refund.approved(), "allowed")

	advanceDays(r.RefundRig, 5)
	r.WantRequestState(900, outcome.RequestApproved)
	advanceDays(r.RefundRig, 1)
	r.WantRequestState(900, "")
}
