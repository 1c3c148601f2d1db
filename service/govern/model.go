package govern

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/models"
)

// Tiers of a model's backend.
const (
	TierEdge  = models.Edge  // this machine
	TierLocal = models.Local // the team's server
	TierPool  = models.Pool  // anybody else: a provider, or another node
)

// These names stand for the tool in the records of a model call and of an audit.
const (
	ToolModel = "model"
	ToolAudit = "audit"
)

// modelNote begins the name of a model call's note. Such a note outlasts the end of a turn, because an answer may.
const modelNote = "model-"

// Price is what a million tokens cost.
type Price = models.Price

// countMax limits the numbers that a backend reports, so that a proof can hold them and their sums.
const countMax = 1 << 40

// ModelCall is a request to one backend. A fallback is another call.
type ModelCall struct {
	Agent, Session, Folder string // as in [Call]

	API     string // such as "chat"
	Model   string // the backend's name of the model
	Backend string
	Tier    string // [TierEdge], [TierLocal] or [TierPool]
	Weights string // digest of the weights; "" if it is not known
	Why     string // why the request goes to this backend, for the log

	Request             []byte // the body, decompressed; it must not change until AfterModel returns
	Price               *Price // nil if it is not known
	InputMax, OutputMax int64  // most tokens that the call can use

	Parts iter.Seq2[string, []byte] // of Request, with their names, to say where a secret is; may be nil
}

// ModelAnswer is the outcome of a [ModelCall], also of one that failed.
type ModelAnswer struct {
	Body []byte // what the backend sent

	InputTokens  int64 // without the cached ones
	CachedTokens int64
	OutputTokens int64
	Estimated    bool // the backend did not report the counts

	FirstToken time.Time // zero if none arrived

	Error        string // why the backend gave no answer, such as "status 429". It goes only to the log, and must not quote a key.
	Interrupted  bool   // the answer began, but the client or the backend broke it off
	Cut          bool   // a limit of tokens cut the answer or the prompt
	BadArguments bool   // the arguments of a tool call are not valid JSON

	Receipt       []byte // a peer's signed receipt as JSON, or nil; the region keeps it as an erasable text, up to [detached.TextBytesMax]
	ReceiptDigest string
}

// ModelTicket is the permission for a [ModelCall].
type ModelTicket struct {
	ID string // of the record in the log, and the value of the header Bizra-Proof

	call  *ModelCall
	note  *runningCall
	began time.Time
}

// BeforeModel decides whether a request may go to a backend. The verdict is Allow, with a ticket that the caller must
// pass to [Governor.AfterModel] exactly once, or Deny without one. A denial is on disk when BeforeModel returns, even
// if the context has ended.
func (g *Governor) BeforeModel(ctx context.Context, m *ModelCall) (*ModelTicket, Decision) {
	began := time.Now()
	c, err := m.asCall()
	if err != nil {
		return nil, Decision{Verdict: effect.Deny, Reason: "bizra cannot read this request: " + err.Error()}
	}
	if g, err = g.snapshot(); err != nil {
		return nil, unrecorded(err)
	}
	if err := g.RoomFor(m.Agent); err != nil && g.Config.Mode != Observe {
		return nil, unrecorded(err)
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordWithin)
	defer cancel()

	judge, _ := g.liveJudge() // `bizra status` reports the error
	j, advice := g.judgeRequest(ctx, judge, m)
	r := &LogLine{
		ID:       newLogID(),
		At:       timeText(began),
		Agent:    agentName(m.Agent),
		Folder:   m.Folder,
		Project:  projectOf(m.Folder),
		Session:  m.Session,
		Tool:     ToolModel,
		Model:    &client.Inference{API: m.API, Model: m.Model, Weights: m.Weights, Backend: m.Backend, Tier: m.Tier},
		Why:      format.Clip(m.Why, commandMax),
		Effects:  j.Effects,
		Main:     j.Main,
		Decision: j.Decision,
		Rule:     j.Rule,
		Message:  j.Message,
		Part:     j.Part,
		Observed: g.Config.Mode == Observe && j.Decision != effect.Allow,
	}

	t := &ModelTicket{ID: r.ID, call: m, note: g.newModelNote(m, c, &j, r, began), began: began}
	if j.Decision != effect.Allow { // its first step may be submitted now, and the request may have a secret
		t.note.Data.Input = recorded{Tool: ToolModel, Sealed: g.seal(m.Request)}
	}
	if refused := g.checkAdmitted(ctx, g.AgentID(m.Agent)); refused != nil {
		g.withhold(ctx, c, r, t.note, refused)
		return nil, unrecorded(refused)
	}
	if d, ok := g.withinLimits(ctx, c, t, r, judge.limits); !ok {
		return nil, d
	}

	d, err := g.enforce(ctx, c, &j, r, t.note, nil)
	if err == nil && d.Verdict == effect.Allow {
		err = g.room()
		if err == nil {
			err = g.putNote(m.Session, modelNote+r.ID, t.note)
		}
	}

	r.Micros = time.Since(began).Microseconds()
	if err != nil {
		r.Error = format.Clip(err.Error(), errorMax)
		if g.Config.Mode != Observe {
			r.Decision, d = effect.Deny, unrecorded(err)
		}
	}

	g.log(r)
	d.Rule = j.Rule
	d.Effects = j.Effects
	if d.Verdict == effect.Allow {
		return t, d
	}

	d.Reason += advice
	g.reservations.release(r.ID)
	if err == nil {
		err = g.putDenial(ctx, c, t.note, t.note.denied(&j), denial{ToolModel, j.Rule, format.Clip(j.Message, 400)}, itemDenied)
		if err != nil {
			g.log(&LogLine{ID: r.ID, Error: format.Clip(err.Error(), errorMax)})
		} else {
			d.Record = r.ID
		}
		_ = g.submitNow(ctx) // `bizra status` shows waiting items
	}

	return nil, d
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
	if max(len(m.Session), len(m.API), len(m.Model), len(m.Backend), len(m.Weights)) > idBytesMax {
		return nil, fmt.Errorf("the name of a session, a model or a backend may have at most %d bytes", idBytesMax)
	}

	input, err := pci.FromGo(map[string]any{"model": m.Model, "backend": m.Backend, "tier": m.Tier})
	return &Call{
		Agent:   m.Agent,
		Session: m.Session,
		Folder:  m.Folder,
		Tool:    ToolModel,
		Input:   input,
		Event:   "model call",
	}, err
}

// judgeTier decides about a request without secrets. Its effect is to send files, with the label of the tier.
func (j *Judge) judgeTier(tier string) Judgment {
	sent := effect.Effect{Does: effect.Send, What: effect.Files, Where: effect.Local, Labels: effect.Labels("model-" + tier)}
	if tier == TierPool {
		sent.Where = effect.Remote
	}
	got := j.decide([]effect.Effect{sent})
	if got.Decision != effect.Allow {
		got.Part = "a request to the tier " + tier
	}
	return got
}

// judgeModel decides about a request. It also sends a secret, if it has one and a rule is against that.
func (j *Judge) judgeModel(m *ModelCall) Judgment {
	got := j.judgeTier(m.Tier)
	sent := got.Effects[0]
	leaked := sent
	leaked.What = effect.Secret
	if got.Decision == effect.Deny || j.decide([]effect.Effect{leaked}).Decision == effect.Allow {
		return got
	}
	if found, complete := secret.InJSON(m.Request); len(found) > 0 {
		got = j.decide([]effect.Effect{sent, leaked})
		got.Part = "a request with a secret (" + found[0].Kind + ") to the tier " + m.Tier
		got.Message += " Each request repeats the conversation, so remove the secret from it, or start a new one."
		if complete {
			got.secrets = found
		}
	}

	return got
}

// decide applies the rules to effects that are sorted and distinct.
func (j *Judge) decide(effects []effect.Effect) Judgment {
	got := Judgment{Decision: effect.Allow, Effects: effects, Main: &effects[0], Policy: j.hash}
	if v := effect.Decide(j.rules, effects); v.Rule >= 0 {
		rule := j.rules[v.Rule]
		got.Decision = rule.Decision
		got.Rule = rule.Name
		got.Message = rule.Message
		got.Main = &effects[v.Effect]
	}

	if j.floor != nil {
		if least := j.floor.decide(effects); least.Decision.Stricter(got.Decision) {
			return least
		}
	}

	return got
}

// newModelNote returns the note of a model call. It has no digest of the request yet, because that would delay the
// first token.
func (g *Governor) newModelNote(m *ModelCall, c *Call, j *Judgment, r *LogLine, at time.Time) *runningCall {
	d := transition(stateComputing, "ask_model", "send", map[string]string{"tool": ToolModel}, "A request of an agent to a model, as the gateway received it.")
	d.Meta["inference"] = r.Model
	n := g.noteOf(c, j, r, at, d, RecordDigest)
	n.Model, n.Lost = r.Model, m.count(&ModelAnswer{InputTokens: m.InputMax, OutputTokens: m.OutputMax, Estimated: true, Interrupted: true})
	return n
}

// count returns the numbers and the flags of an answer.
func (m *ModelCall) count(a *ModelAnswer) *client.Answered {
	limited := func(n int64) int64 { return min(max(n, 0), countMax) }
	facts := &client.Answered{
		InputTokens:  limited(a.InputTokens),
		CachedTokens: limited(a.CachedTokens),
		OutputTokens: limited(a.OutputTokens),
		Estimated:    a.Estimated,
		Interrupted:  a.Interrupted,
		Cut:          a.Cut,
		BadArguments: a.BadArguments,
		Receipt:      format.Clip(a.ReceiptDigest, idBytesMax),
	}
	if m.Price != nil {
		facts.Cost = new(m.Price.Cost(facts.InputTokens, facts.CachedTokens, facts.OutputTokens))
	}
	return facts
}

// spentBy returns what an answer adds to the sums of its session and its owner. Cached input costs money, but does not
// count as tokens: a conversation is sent again with each turn.
func spentBy(a *client.Answered) *budget.Amount {
	return &budget.Amount{Tokens: a.InputTokens + a.OutputTokens, Cost: *cmp.Or(a.Cost, new(int64))}
}

// AfterModel records the outcome of a call durably. It does so even if the context has ended, as it has if the client
// went away.
func (g *Governor) AfterModel(ctx context.Context, t *ModelTicket, a ModelAnswer) error {
	m, n, facts := t.call, t.note, t.call.count(&a)
	facts.TookMillis = time.Since(t.began).Milliseconds()
	if !a.FirstToken.IsZero() {
		facts.FirstTokenMillis = new(a.FirstToken.Sub(t.began).Milliseconds())
	}
	defer g.reservations.settle(t.ID, *spentBy(facts))

	return g.report(context.WithoutCancel(ctx), &Call{Agent: m.Agent, Session: m.Session, Tool: ToolModel}, func(ctx context.Context, g *Governor) error {
		private := g.Config.Record == RecordFull && memoryMention().Match(m.Request) // the answer may repeat a memory
		request, sealed := n.Data.Input.(recorded)
		if !sealed {
			request, n.Data.Meta["record"] = g.recordModelText(m.Request, private)
			n.Data.Input = request
		}

		answer, how := g.recordModelText(a.Body, private)
		facts.Request = request.Sealed
		facts.Answer = answer.Sealed
		meta := map[string]any{"record": how}
		var texts []detached.Text
		receipt := detached.Text{Text: string(a.Receipt)}
		_, _ = rand.Read(receipt.Salt[:]) // it never fails
		if digest, err := receipt.Digest(); err == nil && len(pci.AppendString(nil, receipt.Text)) <= receiptEscapedMax {
			meta["receipt"], texts = digest, append(texts, receipt)
		}
		return g.putAnswer(ctx, m.Session, n, &LogLine{Answer: facts, Failure: format.Clip(secret.Mask(a.Error), errorMax)}, answer, meta, texts...)
	})
}

// receiptEscapedMax limits a receipt as a string of canonical JSON. Otherwise a peer could make the proof of its answer
// too long to submit.
const receiptEscapedMax = 160 << 10

// recordModelText is like [Governor.record], but the result always has a digest, and never a text with a secret.
func (g *Governor) recordModelText(text []byte, private bool) (r recorded, how string) {
	r = recorded{Tool: ToolModel, Sealed: g.seal(text)}
	if g.Config.Record != RecordFull {
		return r, RecordDigest
	}
	if len(text) <= recordedBytesMax && secret.KindInJSON(text) != "" {
		return r, RecordDigest + ", because the text has a secret"
	}
	if len(text) <= recordedBytesMax && !json.Valid(text) { // a stream of events
		text = encode(string(text))
	}

	full, how := g.record(ToolModel, text, private)
	r.Text = full.Text
	return r, how
}

// putAnswer records a model call, as [Governor.after] does a tool call. The monitor does not see it, because it looks
// for loops of tools.
func (g *Governor) putAnswer(
	ctx context.Context,
	cli string,
	n *runningCall,
	result *LogLine,
	answer any,
	meta map[string]any,
	texts ...detached.Text,
) error {
	a := result.Answer
	r := transition(stateValidated, "return_model", "read", answer, "What a model answered, as the gateway measured it.")
	result.ID, result.Millis, result.Result, r.Observation, r.Spent = n.Record, a.TookMillis, ResultDone, new(observedDone), spentBy(a)
	if a.Interrupted || result.Failure != "" {
		result.Result = ResultFailed
		r.To = stateFailed
		r.Reason = "the model's answer is missing or incomplete"
		r.Observation = new(observedFailed)
	} else if a.Cut || a.BadArguments {
		r.Observation = new(observedFlawed)
	}

	meta["result"], meta["took_ms"], meta["inference"] = result.Result, a.TookMillis, struct {
		*client.Inference
		*client.Answered
	}{n.Model, a}
	maps.Copy(r.Meta, meta)
	n.Data.Meta["answer"] = answerDigest(a)
	var steps []Step
	switch {
	case n.forbidden():
		meta["verdict"], meta["rule"], meta["record"], n.Data.Spent = "not enforced", n.Against, RecordDigest, r.Spent
		steps = []Step{n.suspended("a request went to a model although a rule is against it", r.Observation, meta)}
	case n.Session != "":
		r.Meta["answer"] = n.Data.Meta["answer"]
		steps = []Step{n.outcome(r, result.Result), closing(nil)}
	default:
		n.Data.Observation = r.Observation
		steps = []Step{n.Data.step(), r.step()}
	}

	steps[slices.IndexFunc(steps, func(s Step) bool { return s.To != stateComputing })].Texts = texts
	if err := g.putCall(ctx, cli, n, modelNote+n.Record, result, func(*turn) []Step { return steps }); err != nil {
		return err
	}

	g.reservations.release(n.Record)
	return g.submitNow(ctx)
}

// answerDigest is in the step that names a call's line in the log, so that a later change of the counts in the log can
// be detected.
func answerDigest(a *client.Answered) string { return shortDigest(marshal(a)) }

// RecoverModelCalls records the calls that a killed gateway left without an answer. They count as interrupted, and as
// if they had used all that they could. A service calls it before its gateway starts.
func (g *Governor) RecoverModelCalls(ctx context.Context) error {
	for _, path := range g.glob(dirPending, "*", modelNote+"*.json") {
		var n runningCall
		if found, _ := readIfWhole(path, &n); !found { // it is recorded, or was lost in a crash of the machine
			continue
		}

		cli, _ := n.Data.Meta["cli_session"].(string)
		calls, err := g.pendingWith(cli, modelNote)
		for _, p := range calls {
			if err == nil && p.Model != nil && p.Lost != nil {
				result := &LogLine{Answer: p.Lost, Failure: "the service stopped before the answer ended"}
				err = g.putAnswer(ctx, cli, &p.runningCall, result, map[string]string{"tool": ToolModel}, map[string]any{})
			}
		}

		if err != nil {
			return fmt.Errorf("record the model calls that the last service left: %w", err)
		}
	}
	return nil
}

// RecordAudit records a verdict about a receipt, in a session of its own. It returns the id of the record in the log.
func (g *Governor) RecordAudit(ctx context.Context, agent string, verdict *client.Audit) (id string, err error) {
	if _, err := json.Marshal(verdict); err != nil {
		return "", fmt.Errorf("record an audit: %w", err)
	}

	id, now := newLogID(), time.Now()
	c := &Call{Agent: agent, Session: "audits", Tool: ToolAudit, Event: "audit of an answer"}
	return id, g.report(ctx, c, func(ctx context.Context, g *Governor) error {
		r := &LogLine{
			ID:       id,
			At:       timeText(now),
			Agent:    agentName(agent),
			Session:  c.Session,
			Tool:     c.Tool,
			Audit:    verdict,
			Decision: effect.Allow,
		}

		d := transition(stateComputing, "audit_answer", "read", map[string]string{"tool": c.Tool}, "An auditor's verdict on whether an answer came from the model that its receipt names.")
		n := g.noteOf(c, &Judgment{Effects: []effect.Effect{}}, r, now, d, RecordDigest)
		step := n.suspended("an answer was audited", nil, map[string]any{"audit": verdict, "result": ResultDone})
		g.log(r)
		if err := g.putCall(ctx, c.Session, n, "", &LogLine{ID: id, Result: ResultDone}, func(*turn) []Step {
			return []Step{
				step,
			}
		}); err != nil {
			return err
		}

		return g.end(ctx, Session{Agent: agent, ID: c.Session})
	})
}
