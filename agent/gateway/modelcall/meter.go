// Package modelcall authorizes model requests and meters their usage.
//
// [Meter.Before] submits a [Request] to the governor and reserves its maximum usage, so concurrent requests cannot
// exceed a spending limit. [Meter.After] records the [Response] and releases the reservation. Each allowed request is
// recorded exactly once, even if the gateway is killed; see [Recover].
//
// The package does not contact models or parse their API formats, and it trusts the usage counts it is given.
package modelcall

import (
	"context"
	"errors"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// Meter governs the model calls of a home. It is safe for concurrent use. A home must have only one at a time, because
// the reservations are in its memory.
type Meter struct {
	home         *homedir.Home
	governor     *govern.Governor
	reservations reservations
}

// NewMeter returns the meter of a home.
func NewMeter(home *homedir.Home, governor *govern.Governor) *Meter {
	return &Meter{home: home, governor: governor, reservations: reservations{open: map[string]reservation{}}}
}

// Ticket is the permission for a [Request].
type Ticket struct {
	ID string // of the record in the log, and the value of the header Bizra-Proof

	request *Request
	pending *record.Pending
	digest  *wire.SaltedDigest // of the request's body, once it is computed
	began   time.Time
}

// Before decides whether a request may go to a backend. The verdict is Allow, with a ticket that the caller must pass
// to [Meter.After] exactly once, or Deny without one. A denial is on disk when Before returns, even if the context has
// ended.
func (m *Meter) Before(ctx context.Context, request *Request) (*Ticket, govern.Decision) {
	call, err := request.asCall()
	if err != nil {
		return nil, govern.Decision{Verdict: effect.Deny, Reason: "bizra failed to parse this request: " + err.Error()}
	}

	review, err := m.governor.Review(ctx, call)
	if err != nil {
		return nil, denyUnrecorded(err)
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), record.Timeout)
	defer cancel()

	active, limits := review.Settings()
	enforcing := active.Config.Mode != settings.Observe
	if err := m.home.WithSettings(active).Outbox().CheckRoomFor(request.Agent); err != nil && enforcing {
		return nil, denyUnrecorded(err)
	}

	ruled := evaluate(review.Evaluate, request)
	if enforcing && ruled.Verdict == effect.Deny && len(ruled.Secrets) > 0 {
		if review.ClearSecrets(ctx, request.Tier, ruled.Secrets, request.secretFinder()) {
			ruled = evaluateTier(review.Evaluate, request.Tier)
		}
	}

	ticket := newTicket(review, ruled, request)
	if refused := review.CheckAdmitted(ctx); refused != nil {
		return nil, denyUnrecorded(refused)
	}

	// The limits come before an approval is used, which would otherwise be lost.
	if enforcing && ruled.Verdict != effect.Deny {
		err := m.ensureRegionSums(ctx, active)
		if err == nil {
			err = m.reserve(ticket.ID, request, limits)
		}
		if over, isLimit := errors.AsType[*limitError](err); isLimit {
			return nil, review.Deny(ctx, over.limit, over.reason, "a request exceeded a spending limit")
		}
		if err != nil {
			return nil, review.Fail(ctx, err)
		}
	}

	decision := review.Decide(ctx)
	if decision.Verdict != effect.Allow {
		m.reservations.release(ticket.ID)
		return nil, review.Deliver(ctx, decision)
	}
	return ticket, decision
}

func denyUnrecorded(fault error) govern.Decision {
	return govern.Decision{Verdict: effect.Deny, Reason: record.ExplainBlockedRequest(fault)}
}

// newTicket gives a review its attempt. The ticket is not valid until the review allows the request.
func newTicket(review *govern.Review, ruled *policy.Ruling, request *Request) *Ticket {
	active, _ := review.Settings()
	model := &wire.Inference{
		API:     request.API,
		Model:   request.Model,
		Weights: request.Weights,
		Backend: request.Backend,
		Tier:    request.Tier,
	}
	att := review.NewAttempt(ruled, func(line *store.LogLine) {
		line.Model = model
		line.Why = format.Truncate(request.Why, redact.CommandMax)
		line.Observed = active.Config.Mode == settings.Observe && ruled.Verdict != effect.Allow
	})

	pending := att.Pending
	pending.Key = record.ModelKey
	pending.Model = model
	pending.Data.Meta.Inference = &wire.ModelMeta{Inference: *model}
	pending.Lost = request.countUsage(&Response{
		InputTokens:  request.InputMax,
		OutputTokens: request.OutputMax,
		Extras:       request.ExtrasMax,
		Estimated:    true,
		Interrupted:  true,
	})

	// The digest of the request would delay the first token, so it is computed with the response. But if a rule is
	// against the request or counts it, its first step may be submitted now, and it may have a secret.
	ticket := &Ticket{ID: att.Line.ID, request: request, pending: pending, began: att.Began}
	if ruled.Verdict != effect.Allow || len(ruled.Limits()) > 0 {
		ticket.setDigest(active.SaltedDigest(request.Body))
	}
	return ticket
}

// setDigest notes the digest of the request. That is the input of its step, unless disclose has selected the call.
func (t *Ticket) setDigest(digest wire.SaltedDigest) {
	t.digest = &digest
	if t.pending.Data.Input == nil {
		t.pending.Data.Input = homefile.Marshal(digest)
	}
}
