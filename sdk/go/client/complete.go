package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Default scores claimed by a signer. A claim can only lower a result, so a score of 1 has no effect.
const (
	IhsanScoreDefault = 1.0
	SNRScoreDefault   = 1.0
)

// Sender holds the key that signs proofs and the claims to include in them.
type Sender struct {
	Key pci.Signer
	// AgentID defaults to "agent-" followed by the first 16 hex digits of the public key. For operator actions, the
	// default prefix is "operator-".
	AgentID     string
	AgentType   string  // PAT or SAT; default: PAT
	IhsanScore  float64 // default: [IhsanScoreDefault]
	SNRScore    float64 // default: [SNRScoreDefault]
	Urgency     string  // REAL_TIME or BATCH; default: REAL_TIME
	Attachments string  // how free text is sent: [AttachmentsBeside] (default), [AttachmentsNone] or [AttachmentsPlain]
	// Directories are sent with the input of each call, so that the region can analyze its paths. [Client.OpenSession]
	// defaults them to [WorkingDirectories].
	Directories Directories
	// Effects derives the effects of a call that declares none. It may return nil. The Effects function in package
	// sdk/go/localanalysis also inspects the local disk, which the region cannot see. Effects is required for private
	// shell commands; see [Payload.WithEffects]. It must not change labels or tools, which a client's sessions share.
	Effects func(
		tool string, input pci.Value, labels map[string][]string, tools effect.Declarations,
	) ([]effect.Effect, error)
	// Mask redacts secrets in a memory before it is signed. It is required by [Client.Remember]. Set it to the Mask
	// function in package guard/secret.
	Mask func(text string) string
}

// ID returns the sender's agent_id.
func (s Sender) ID() string {
	if s.AgentID != "" {
		return s.AgentID
	}
	return fmt.Sprintf("agent-%.8x", s.Key.Public())
}

// Operator returns the sender for an operator's key. A region accepts only one agent_id for such a key.
func Operator(key pci.Signer) Sender {
	return Sender{Key: key, AgentID: outcome.OperatorID(key.Public())}
}

// Context holds the region state needed to sign a proof. It supplies values that a payload omits.
type Context struct {
	PolicyHash string
	Region     string
	Document   string // digest of the active federation document; the state_hash of a session's first proof
	StateHash  string // head of the payload's session, if the action builds on one
	// Labels maps each label in the constitution to its patterns, for [Sender.Effects].
	Labels map[string][]string
	Tools  effect.Declarations // tools declared in the constitution, for [Sender.Effects]

	tierMax    budget.Tier
	isWithheld bool // the region withheld the constitution, so Labels and Tools are unknown
}

// Payload is an unsigned agent action.
type Payload struct {
	Action     string
	Data       pci.Value
	PolicyHash *string // omitted if nil
	StateHash  *string // omitted if nil

	request *attachment.Attachment // the attachment for data.request, if an [Action] has made it
	seed    [32]byte               // see [Action.Seed]
}

// ParsePayload parses a JSON object with the fields action and data, and optionally policy_hash and state_hash. An
// object with a session field instead of action, such as {"session", "tool", "input"}, is treated as transition data.
func ParsePayload(data []byte) (*Payload, error) {
	v, err := pci.Parse(data, pci.Limits{BytesMax: pci.UnsignedBytesMax})
	if err != nil {
		return nil, fmt.Errorf("bare payload: %w", err)
	}

	o := pci.ReadObject(v)
	if o.Has("session") && !o.Has("action") {
		return &Payload{Action: action.SessionTransition, Data: v}, nil
	}

	p := &Payload{Action: o.Text("action", 128)}
	p.Data, _ = o.Any("data")
	if p.Data.Kind() != pci.ObjectKind {
		o.Failf("field data is required and must be an object")
	}

	if o.Has("policy_hash") {
		p.PolicyHash = new(o.Text("policy_hash", 128))
	}
	if o.Has("state_hash") {
		p.StateHash = new(o.Text("state_hash", 128))
	}

	if err := o.Done(); err != nil {
		return nil, fmt.Errorf("bare payload: %w", err)
	}
	return p, nil
}

// BuildsOnHead reports whether the action builds on a session head and therefore requires a state_hash.
func (p *Payload) BuildsOnHead() bool { return action.Of(p.Action).BuildsOnHead }

// IsCall reports whether the payload is a tool call, which is a transition to computing.
func (p *Payload) IsCall() bool {
	to, given := p.Data.Get("to")
	return p.Action == action.SessionTransition && (!given || to.String() == session.Computing.String())
}

// With returns a copy of the payload with a field added to its data. An existing field is not overwritten.
func (p *Payload) With(name string, value any) (*Payload, error) {
	data, err := withField(p.Data, name, value)
	if err != nil {
		return nil, fmt.Errorf("add data.%s: %w", name, err)
	}

	changed := *p
	changed.Data = data
	return &changed, nil
}

// Session returns the payload's session ID, or "" if it has none.
func (p *Payload) Session() string {
	if !action.SessionFamily.Has(p.Action) {
		return ""
	}
	return p.Data.At("session").String()
}

// Complete fills in the payload's missing fields and signs it. It adds data.region to actions that do not build on a
// session head. Free text is handled according to [Sender.Attachments], and missing effects as described in
// [Payload.WithEffects]. A transition without a state_hash opens its session. Unlike [Client.Complete], Complete sends
// no requests.
//
// The error matches [ErrNoEffects] for a private shell command whose effects are neither declared nor derived.
func Complete(payload *Payload, sender Sender, known Context) (*Proof, error) {
	if sender.Key == nil {
		return nil, errors.New("sign payload: a key is required")
	}

	payload, err := payload.WithEffects(sender, known)
	if err == nil {
		payload, err = payload.withDirectories(sender)
	}
	if err != nil {
		return nil, err
	}

	payload, attachments, err := payload.detachFreeText(sender.Attachments)
	if err != nil {
		return nil, err
	}
	if payload.request != nil {
		attachments = append(attachments, *payload.request)
	}
	if sender.AgentID == "" && action.NeedsOperator(payload.Action) {
		sender.AgentID = Operator(sender.Key).AgentID
	}

	draft := pci.Draft{
		AgentType:  cmp.Or(sender.AgentType, pci.AgentPAT),
		AgentID:    sender.ID(),
		Action:     payload.Action,
		Data:       payload.Data,
		PolicyHash: *cmp.Or(payload.PolicyHash, &known.PolicyHash),
		StateHash:  *cmp.Or(payload.StateHash, &known.StateHash),
		IhsanScore: cmp.Or(sender.IhsanScore, IhsanScoreDefault),
		SNRScore:   cmp.Or(sender.SNRScore, SNRScoreDefault),
		Urgency:    sender.Urgency,
	}

	// A session's first proof has no parent, so its state_hash is the digest of the federation document.
	if payload.Action == action.SessionOpen && (payload.StateHash == nil || *payload.StateHash == "") {
		draft.StateHash = known.Document
	}

	// A transition opens its session if its state_hash is empty or the document's digest. Such a proof, like any other
	// without a parent, names the region, or else anybody could replay it in another one.
	opens := payload.Action == action.SessionTransition && cmp.Or(draft.StateHash, known.Document) == known.Document
	if opens {
		draft.StateHash = known.Document
	}
	if (opens || !payload.BuildsOnHead()) && known.Region != "" && !payload.hasField("region") {
		if draft.Data, err = withField(payload.Data, "region", known.Region); err != nil {
			return nil, fmt.Errorf("complete payload: %w", err)
		}
	}

	env, err := pci.Sign(draft, sender.Key)
	if err != nil {
		return nil, err
	}
	return &Proof{env, attachments}, nil
}

// hasField reports whether payload.data has the given top-level field.
func (p *Payload) hasField(field string) bool {
	_, has := p.Data.Get(field)
	return has
}

// withField returns a copy of object with a field added. An existing field of that name keeps its value.
func withField(object pci.Value, name string, value any) (pci.Value, error) {
	fields := map[string]any{name: value}
	for _, field := range object.Fields() {
		fields[field.Name] = field.Value
	}
	return pci.FromGoWithin(fields, pci.Limits{BytesMax: pci.UnsignedBytesMax})
}

// Complete fetches the policy_hash from the region and calls the [Complete] function. An action that builds on a
// session but has no state_hash uses the session's only tip. If the session does not exist, a tool call opens it, and
// any other step fails with an error matching [wire.ErrNotFound].
func (c *Client) Complete(ctx context.Context, p *Payload, s Sender) (*Proof, error) {
	known, err := c.signingContext(ctx, s)
	if err != nil {
		return nil, err
	}
	if p.BuildsOnHead() && p.StateHash == nil {
		tip, err := c.Tip(ctx, p.Session())
		opens := p.IsCall() && errors.Is(err, wire.ErrNotFound)
		if err != nil && !opens {
			return nil, err
		}
		known.StateHash = tip.Head
	}

	return Complete(p, s, known)
}

// Tip returns a session's only tip. It is an error if the session does not have exactly one. The error matches
// [wire.ErrNotFound] if the session does not exist.
func (c *Client) Tip(ctx context.Context, id string) (wire.Tip, error) {
	if id == "" {
		return wire.Tip{}, errors.New("payload must include state_hash or data.session")
	}

	s, err := c.Session(ctx, id)
	if errors.Is(err, wire.ErrNotFound) {
		return wire.Tip{}, fmt.Errorf("session %q not found: check the name, or open it with its first call (%w)",
			id, wire.ErrNotFound)
	}
	if err != nil {
		return wire.Tip{}, err
	}
	return onlyTip(id, s)
}

// onlyTip returns the tip of session id, or an error if the session has ended or has several tips.
func onlyTip(id string, s *wire.Session) (wire.Tip, error) {
	switch len(s.Tips) {
	case 1:
		return s.Tips[0], nil
	case 0:
		return wire.Tip{}, fmt.Errorf("session %s has ended and cannot be extended: use a new session", id)
	}

	var heads strings.Builder
	for _, t := range s.Tips {
		fmt.Fprintf(&heads, "\n  %s %s", t.Head, t.State)
	}

	return wire.Tip{}, fmt.Errorf("session %s has %d tips: set state_hash to the tip to build on:%s",
		id, len(s.Tips), heads.String())
}

// Policy is [wire.Policy] with a method to complete proofs.
type Policy wire.Policy

// Context returns the context of a proof under this policy, without StateHash.
func (p *Policy) Context() (Context, error) {
	var constitution struct {
		Labels map[string][]string
		Tools  effect.Declarations
		Budget struct {
			TierMax budget.Tier `json:"tier_max"`
		}
	}
	constitution.Budget.TierMax = budget.Mega

	// A withheld constitution is empty, which is not an error here.
	if err := json.Unmarshal(p.Constitution, &constitution); err != nil && len(p.Constitution) > 0 {
		return Context{}, fmt.Errorf("read constitution: %w", err)
	}

	return Context{
		PolicyHash: p.PolicyHash,
		Region:     p.Region,
		Document:   p.DocumentDigest,
		Labels:     constitution.Labels,
		Tools:      constitution.Tools,
		tierMax:    constitution.Budget.TierMax,
		isWithheld: len(p.Constitution) == 0,
	}, nil
}

// Context reads the active policy and calls [Policy.Context].
func (c *Client) Context(ctx context.Context) (Context, error) {
	policy, err := c.Policy(ctx)
	if err != nil {
		return Context{}, err
	}
	return policy.Context()
}

// signingContext is like [Client.Context], but if the region withholds the constitution, it asks again with the
// sender's key. Every session needs a context, so it reads a constitution only once.
func (c *Client) signingContext(ctx context.Context, sender Sender) (Context, error) {
	if last := c.lastContext.Load(); last != nil {
		active, err := c.readPolicyHashes(ctx)
		if err != nil {
			return Context{}, err
		}
		isSameDocument := active.DocumentDigest == last.Document && active.PolicyHash == last.PolicyHash
		if isSameDocument && active.Region == last.Region {
			return *last, nil
		}
	}

	policy, err := c.Policy(ctx)
	if err == nil && len(policy.Constitution) == 0 && sender.Key != nil {
		policy, err = c.readPolicyWithKeys(ctx, policy, sender.Key)
	}
	if err != nil {
		return Context{}, err
	}

	known, err := policy.Context()
	if err == nil && !known.isWithheld {
		c.lastContext.Store(&known)
	}
	return known, err
}

// ErrNoConstitution indicates that the region gave only the hash of its constitution.
var ErrNoConstitution = errors.New("the region shows its constitution only to its agents and users: " +
	"use the key of a registered agent, `bizra login`, or a token")

// ErrNoEffects indicates that a shell command is not sent to the region and the call does not declare its effects.
var ErrNoEffects = errors.New("the call has a private command but no effects: send its input, declare its effects, " +
	"or set Sender.Effects to localanalysis.Effects from package sdk/go/localanalysis")

// WithEffects adds the result of [Sender.Effects] to a call that has no data.effects. Other payloads are returned
// unchanged, leaving the region to derive the effects.
//
// The region cannot derive effects with [AttachmentsNone]. In that mode, WithEffects returns [ErrNoEffects] if the
// input has a command or cmd field and Sender.Effects is nil.
func (p *Payload) WithEffects(sender Sender, known Context) (*Payload, error) {
	// A call that names its own directories may run on another machine, about which this disk says nothing.
	leftToRegion := (sender.Effects == nil || p.hasField("directories")) && sender.Attachments != AttachmentsNone
	if leftToRegion || !p.IsCall() || p.hasField("effects") {
		return p, nil
	}

	input := p.Data.At("input")
	if sender.Effects == nil {
		// The default rules allow unknown effects, so the command would run unexamined.
		if input.At("command").Kind() != pci.NullKind || input.At("cmd").Kind() != pci.NullKind {
			return nil, ErrNoEffects
		}
		return p, nil
	}

	// Without the labels of the constitution, the effects would be incomplete.
	if known.isWithheld {
		return nil, ErrNoConstitution
	}

	tool := p.Data.At("tool").String()
	effects, err := sender.Effects(tool, input, known.Labels, known.Tools)
	if err != nil {
		return nil, fmt.Errorf("derive call effects: %w", err)
	}
	if effects == nil {
		return p, nil
	}

	// The region cannot confirm that a call with a private input is a dry run. If the constitution declares that the
	// tool changes something, the region would treat read-only effects as a false claim, so add the declared effect.
	declared, _ := known.Tools.Find(tool).Effect(false)
	isPrivate := sender.Attachments == AttachmentsNone
	if isPrivate && declared.Changes() && !slices.ContainsFunc(effects, effect.Effect.Changes) {
		effects = effect.Union(effects, []effect.Effect{declared})
	}
	return p.With("effects", effectFields(effects))
}
