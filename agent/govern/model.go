package govern

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// Tiers of a model's backend.
const (
	TierEdge  = models.Edge  // this machine
	TierLocal = models.Local // the team's server
	TierPool  = models.Pool  // anybody else: a provider, or another node
)

// These names stand for the tool in the records of a model call and of an audit.
const (
	ToolModel = effect.ModelTool
	ToolAudit = "audit"
)

// countMax limits the numbers that a backend reports, so that a proof can hold them and their sums.
const countMax = 1 << 40

// ModelCall is a request to one backend. A fallback is another call.
type ModelCall struct {
	Agent, Session, Folder string    // as in [Call]
	Conversation           string    // as in [Call]
	Context                pci.Value // as in [Call]

	API     string // such as "chat"
	Model   string // the backend's name of the model
	Backend string
	Tier    string // [TierEdge], [TierLocal] or [TierPool]
	Weights string // digest of the weights; "" if it is not known
	Why     string // why the request goes to this backend, for the log

	Request             []byte        // the body, decompressed; it must not change until AfterModel returns
	Price               *models.Price // nil if it is not known
	InputMax, OutputMax int64         // most tokens that the call can use

	ExtrasMax dialect.Extras // how much of the call can have a special price

	Parts iter.Seq2[string, []byte] // of Request, with their names, to say where a secret is; may be nil
}

// ModelAnswer is the outcome of a [ModelCall], also of one that failed.
type ModelAnswer struct {
	Body []byte // what the backend sent

	InputTokens  int64 // without the cached ones
	CachedTokens int64
	OutputTokens int64
	Extras       dialect.Extras
	Estimated    bool // the backend did not report the counts, or some have an unknown meaning

	FirstToken time.Time // zero if none arrived

	// Error is why there is no answer, such as "status 429". It goes only to the log, and must not quote a key.
	Error        string
	Interrupted  bool // the answer began, but the client or the backend broke it off
	Cut          bool // a limit of tokens cut the answer or the prompt
	BadArguments bool // the arguments of a tool call are not valid JSON

	// Receipt is a peer's signed receipt as JSON, or nil. The region keeps it as an erasable text, up to
	// [attachment.TextBytesMax].
	Receipt       []byte
	ReceiptDigest string
}

// ModelTicket is the permission for a [ModelCall].
type ModelTicket struct {
	ID string // of the record in the log, and the value of the header Bizra-Proof

	call    *ModelCall
	pending *pendingCall
	began   time.Time
}

// BeforeModel decides whether a request may go to a backend. The verdict is Allow, with a ticket that the caller must
// pass to [Governor.AfterModel] exactly once, or Deny without one. A denial is on disk when BeforeModel returns, even
// if the context has ended.
func (g *Governor) BeforeModel(ctx context.Context, request *ModelCall) (*ModelTicket, Decision) {
	began := time.Now()
	call, err := request.asCall()
	if err != nil {
		return nil, Decision{Verdict: effect.Deny, Reason: "bizra cannot read this request: " + err.Error()}
	}

	current, err := g.currentFor(ctx, request.Agent)
	if err != nil {
		return nil, unrecorded(err)
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordTimeout)
	defer cancel()

	att := &attempt{call: call, began: began}
	decision := current.beforeModel(ctx, att, request)
	if decision.Verdict != effect.Allow {
		return nil, decision
	}
	return &ModelTicket{ID: att.line.ID, call: request, pending: att.pending, began: began}, decision
}

func (g *Governor) beforeModel(ctx context.Context, att *attempt, request *ModelCall) Decision {
	enforcing := g.Config.Mode != settings.Observe
	if err := g.Outbox().RoomFor(request.Agent); err != nil && enforcing {
		return unrecorded(err)
	}

	judge, _ := g.liveJudge() // `bizra status` reports the error
	ruled, advice := g.judgeRequest(ctx, judge, g.subjectOf(att.call), request)
	att.ruled = &ruled
	g.describeModelCall(att, request)

	if refused := g.Outbox().CheckAdmitted(ctx, att.pending.Agent); refused != nil {
		g.recordNotAdmitted(ctx, att, refused)
		return unrecorded(refused)
	}

	// The limits come before an approval is used, which would otherwise be lost.
	if enforcing && ruled.Verdict != effect.Deny {
		if err := g.reserve(att.line.ID, request, judge.limits); err != nil {
			return g.denyUnreserved(ctx, att, err)
		}
	}

	decision := g.answerModelCall(ctx, att)
	decision.Rule = ruled.Rule
	decision.Effects = ruled.Effects
	if decision.Verdict != effect.Allow {
		g.reservations.release(att.line.ID)
		decision = g.deliver(ctx, att, decision)
		decision.advise(advice)
	}
	return decision
}

// describeModelCall gives a judged attempt its line and its pending call.
func (g *Governor) describeModelCall(att *attempt, request *ModelCall) {
	model := &wire.Inference{
		API:     request.API,
		Model:   request.Model,
		Weights: request.Weights,
		Backend: request.Backend,
		Tier:    request.Tier,
	}
	att.line = newLine(att.call, att.ruled, att.began)
	att.line.Project = settings.ProjectOf(request.Folder)
	att.line.Model = model
	att.line.Why = format.Truncate(request.Why, redact.CommandMax)
	att.line.Observed = g.Config.Mode == settings.Observe && att.ruled.Verdict != effect.Allow

	att.pending = g.pendingOf(att)

	// The digest of the request would delay the first token, so it is computed with the answer. But if a rule is
	// against the request or counts it, its first step may be submitted now, and it may have a secret.
	if att.ruled.Verdict != effect.Allow || len(att.ruled.limits()) > 0 {
		att.pending.sealRequest(g.SaltedDigest(request.Request))
	}

	att.pending.Key = modelKey
	att.pending.Model = model
	att.pending.Data.Meta.Inference = &wire.ModelMeta{Inference: *model}
	att.pending.Lost = request.count(&ModelAnswer{
		InputTokens:  request.InputMax,
		OutputTokens: request.OutputMax,
		Extras:       request.ExtrasMax,
		Estimated:    true,
		Interrupted:  true,
	})
}

// sealRequest notes the digest of a request. That is the input of its step, unless disclose has selected the call.
func (p *pendingCall) sealRequest(digest wire.SaltedDigest) {
	p.Sealed = &digest
	if p.Data.Input == nil {
		p.Data.Input = homefile.Marshal(digest)
	}
}

// answerModelCall decides about a request that the limits cover, and stores the attempt.
func (g *Governor) answerModelCall(ctx context.Context, att *attempt) Decision {
	decision, err := g.enforce(ctx, att)
	if err == nil {
		err = g.Store.Update(ctx, func(tx *store.Tx) error { return g.storeAttempt(tx, att, decision.Verdict) })
	}

	if err != nil {
		if decision.Verdict != effect.Deny && g.Config.Mode != settings.Observe {
			decision = unrecorded(err)
		}
		g.recordFault(ctx, att, decision.Verdict, err)
		return decision
	}

	if att.waits {
		decision.Record = g.Approvals().Note(att.request).Record
	} else if decision.Verdict == effect.Deny {
		decision.Record = att.line.ID
	}
	return decision
}

func unrecorded(fault error) Decision {
	return Decision{
		Verdict: effect.Deny,
		Reason:  "bizra cannot record this request, so it may not leave: " + Explain(fault),
	}
}

// asCall returns the call that a person approves, if a rule asks. It names the model and not the prompt, which differs
// each time.
func (m *ModelCall) asCall() (*Call, error) {
	if m.Session == "" || m.Model == "" || !slices.Contains([]string{TierEdge, TierLocal, TierPool}, m.Tier) {
		return nil, errors.New("a model call needs a session, a model and a tier")
	}
	if max(len(m.Session), len(m.API), len(m.Model), len(m.Backend), len(m.Weights)) > redact.IDBytesMax {
		return nil, fmt.Errorf("the name of a session, a model or a backend may have at most %d bytes",
			redact.IDBytesMax)
	}

	input, err := pci.FromGo(map[string]any{"model": m.Model, "backend": m.Backend, "tier": m.Tier})
	return &Call{
		Agent:        m.Agent,
		Session:      m.Session,
		Folder:       m.Folder,
		Tool:         ToolModel,
		Input:        input,
		Context:      m.Context,
		Conversation: m.Conversation,
		Event:        "model call",
	}, err
}

// judgeTier decides about a request without secrets. Its effect is to send files, with the label of the tier.
func (j *Judge) judgeTier(about *subject, tier string) RuleDecision {
	label := effect.Labels("model-" + tier)
	sent := effect.Effect{Does: effect.Send, What: effect.Files, Where: effect.Local, Labels: label}
	if tier == TierPool {
		sent.Where = effect.Remote
	}
	got := j.decide(about, []effect.Effect{sent})
	if got.Verdict != effect.Allow {
		got.Part = "a request to the tier " + tier
	}
	return got
}

// judgeModel decides about a request. It also sends a secret, if it has one and a rule is against that.
func (j *Judge) judgeModel(about *subject, request *ModelCall) RuleDecision {
	ruled := j.judgeTier(about, request.Tier)
	sent := ruled.Effects[0]
	leaked := sent
	leaked.What = effect.Secret
	if ruled.Verdict == effect.Deny || j.decide(about, []effect.Effect{leaked}).Verdict == effect.Allow {
		return ruled
	}
	if found, complete := secret.InJSON(request.Request); len(found) > 0 {
		ruled = j.decide(about, []effect.Effect{sent, leaked})
		ruled.Part = "a request with a secret (" + found[0].Kind + ") to the tier " + request.Tier
		ruled.Message += " Each request repeats the conversation, so remove the secret from it, or start a new one."
		if complete {
			ruled.secrets = found
		}
	}

	return ruled
}

// count returns the numbers and the flags of an answer.
func (m *ModelCall) count(a *ModelAnswer) *wire.ModelResponse {
	limited := func(n int64) int64 { return min(max(n, 0), countMax) }
	facts := &wire.ModelResponse{
		InputTokens:  limited(a.InputTokens),
		CachedTokens: limited(a.CachedTokens),
		OutputTokens: limited(a.OutputTokens),
		Estimated:    a.Estimated,
		Interrupted:  a.Interrupted,
		Cut:          a.Cut,
		BadArguments: a.BadArguments,
		Receipt:      format.Truncate(a.ReceiptDigest, redact.IDBytesMax),
	}
	if m.Price != nil {
		cost, exact := m.Price.Cost(facts.InputTokens, facts.CachedTokens, facts.OutputTokens, a.Extras)
		facts.Cost = &cost
		facts.Estimated = a.Estimated || !exact
	}
	return facts
}

// spentBy returns what an answer adds to the sums of its session and its owner. Cached input costs money, but does not
// count as tokens: a conversation is sent again with each turn.
func spentBy(a *wire.ModelResponse) *budget.Amount {
	return &budget.Amount{Tokens: a.InputTokens + a.OutputTokens, Cost: *cmp.Or(a.Cost, new(int64))}
}

// AfterModel records the outcome of a call durably. It does so even if the context has ended, as it has if the client
// went away.
func (g *Governor) AfterModel(ctx context.Context, ticket *ModelTicket, answer ModelAnswer) error {
	facts := ticket.call.count(&answer)
	facts.TookMillis = time.Since(ticket.began).Milliseconds()
	if !answer.FirstToken.IsZero() {
		facts.FirstTokenMillis = new(answer.FirstToken.Sub(ticket.began).Milliseconds())
	}
	defer g.reservations.settle(ticket.ID, *spentBy(facts))

	event := &Call{Agent: ticket.call.Agent, Session: ticket.call.Session, Tool: ToolModel}
	return g.report(context.WithoutCancel(ctx), event, func(ctx context.Context, current *Governor) error {
		result := current.describeAnswer(ticket, &answer, facts)
		err := g.Store.Update(ctx, func(tx *store.Tx) error {
			return current.finishModelCall(tx, ticket.pending, result)
		})
		if err != nil {
			return err
		}
		return current.Outbox().SubmitNow(ctx)
	})
}

// modelResult is the outcome of a model call, in the form in which it is recorded.
type modelResult struct {
	facts   *wire.ModelResponse
	failure string

	request, answer recorded
	receipt         string // a peer's, or ""
}

// describeAnswer computes the digests of a request and its answer. It adds that of the request to the pending call.
func (g *Governor) describeAnswer(ticket *ModelTicket, answer *ModelAnswer, facts *wire.ModelResponse) *modelResult {
	// If the request has a memory, the answer may repeat it.
	private := g.Config.Record == settings.RecordFull && memoryMention().Match(ticket.call.Request)

	result := &modelResult{
		facts:   facts,
		failure: format.Truncate(secret.Mask(answer.Error), store.ErrorMax),
		answer:  g.recordModelText(answer.Body, private),
	}
	if ticket.pending.Sealed == nil {
		result.request = g.recordModelText(ticket.call.Request, private)
		ticket.pending.sealRequest(result.request.SaltedDigest)
	}
	facts.Request = *ticket.pending.Sealed
	facts.Response = result.answer.SaltedDigest

	// One submission must have room for all three texts.
	receiptSize := len(pci.AppendString(nil, string(answer.Receipt)))
	if receiptSize <= receiptEscapedMax {
		result.receipt = string(answer.Receipt)
		if receiptSize > receiptEscapedMax-2*len(result.request.text) {
			result.request = recorded{obstacle: obstacleSize}
		}
	}
	return result
}

// receiptEscapedMax limits a receipt as a string of canonical JSON. Otherwise a peer could make the proof of its answer
// too long to submit.
const receiptEscapedMax = 160 << 10

// recordModelText is like [Governor.record], but also takes a stream of events.
func (g *Governor) recordModelText(text []byte, private bool) recorded {
	kept := recorded{SaltedDigest: g.SaltedDigest(text)}
	if g.Config.Record != settings.RecordFull {
		return kept
	}

	fits := len(text) <= recordedBytesMax
	if fits && secret.KindInJSON(text) != "" {
		kept.obstacle = "has a secret"
		return kept
	}

	// A stream of events is not JSON, so it is recorded as one string.
	if fits && !json.Valid(text) {
		text = homefile.Encode(string(text))
	}

	full := g.record(text, private)
	full.SaltedDigest = kept.SaltedDigest
	return full
}

// stepData returns the data of the step with the answer.
func (r *modelResult) stepData(pending *pendingCall) *outbox.StepData {
	data := pending.ended()
	data.Spent = spentBy(r.facts)
	data.Meta.TookMillis = r.facts.TookMillis
	data.Meta.Inference = &wire.ModelMeta{Inference: *pending.Model, ModelResponse: r.facts}
	data.Meta.Response = answerDigest(r.facts)
	data.Meta.Output = data.Attach(r.answer.text)
	data.Meta.Receipt = data.Attach(r.receipt)

	// The request is not data.input, because the leader would take a conversation for the arguments of a tool.
	data.Meta.Request = data.Attach(r.request.text)
	data.Meta.Record = digestBecause(r.request.obstacle)
	if data.Meta.Request != nil {
		data.Meta.Record = settings.RecordFull
	}

	data.Meta.Result = store.ResultDone
	if r.facts.Interrupted || r.failure != "" {
		data.Meta.Result = store.ResultFailed
	}
	return data
}

// finishModelCall records a model call. The monitor does not see it, because it looks for loops of tools.
func (g *Governor) finishModelCall(tx *store.Tx, pending *pendingCall, result *modelResult) error {
	answer := result.stepData(pending)

	// The reservation ends at the moment when the sums have the answer, so no request counts both or neither.
	tx.AfterCommit(func() { g.reservations.release(pending.Record) })

	line := &store.LogLine{
		Result:  answer.Meta.Result,
		Millis:  result.facts.TookMillis,
		Answer:  result.facts,
		Failure: result.failure,
	}
	return g.finish(tx, tx.Turn(pending.CLI), pending, line, answer.Step())
}

// answerDigest is in the step that names a call's line in the log, so that a later change of the counts in the log can
// be detected.
func answerDigest(a *wire.ModelResponse) string { return homefile.ShortDigest(homefile.Marshal(a)) }

// RecoverModelCalls records the calls that a killed gateway left without an answer. They count as interrupted, and as
// if they had used all that they could. A service calls it before its gateway starts.
func (g *Governor) RecoverModelCalls(ctx context.Context) error {
	err := g.Store.Update(ctx, func(tx *store.Tx) error {
		for _, pending := range decodePending(tx.PendingWithKey(modelKey)) {
			if pending.Model == nil || pending.Lost == nil { // another program wrote it
				continue
			}

			lost := &modelResult{
				facts:   pending.Lost,
				failure: "the service stopped before the answer ended",
			}
			if err := g.finishModelCall(tx, pending, lost); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("record the model calls that the last service left: %w", err)
	}
	return nil
}

// RecordAudit records a verdict about a receipt, in a session of its own. It returns the id of the record in the log.
func (g *Governor) RecordAudit(ctx context.Context, agent string, verdict *wire.Audit) (id string, err error) {
	if _, err := json.Marshal(verdict); err != nil {
		return "", fmt.Errorf("record an audit: %w", err)
	}

	call := &Call{Agent: agent, Session: "audits", Tool: ToolAudit, Event: "audit of an answer"}
	att := &attempt{call: call, ruled: &RuleDecision{Verdict: effect.Allow, Effects: []effect.Effect{}}}
	att.line = newLine(call, att.ruled, time.Now())
	att.line.Audit = verdict

	err = g.report(ctx, call, func(ctx context.Context, current *Governor) error {
		if err := g.Store.Update(ctx, func(tx *store.Tx) error { return current.storeAudit(tx, att) }); err != nil {
			return err
		}
		return current.end(ctx, Session{Agent: agent, ID: call.Session})
	})
	return att.line.ID, err
}

func (g *Governor) storeAudit(tx *store.Tx, att *attempt) error {
	pending := g.pendingOf(att)
	data := pending.suspended("an answer was audited")
	data.Meta.Audit = att.line.Audit
	data.Meta.Result = store.ResultDone

	tx.Log(att.line)
	return g.finish(tx, tx.Turn(pending.CLI), pending, &store.LogLine{Result: store.ResultDone}, data.Step())
}
