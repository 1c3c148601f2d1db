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

// Scores that a signer claims by default. A claim can only lower a result, so 1 claims nothing.
const (
	IhsanScoreDefault = 1.0
	SNRScoreDefault   = 1.0
)

// Sender has the key that signs proofs, and the claims in them.
type Sender struct {
	Key pci.Signer
	// AgentID defaults to "agent-" and the first 16 hexadecimal digits of the public key. For an operator's action,
	// the default begins with "operator-".
	AgentID    string
	AgentType  string  // PAT or SAT; default: PAT
	IhsanScore float64 // default: [IhsanScoreDefault]
	SNRScore   float64 // default: [SNRScoreDefault]
	Urgency    string  // REAL_TIME or BATCH; default: REAL_TIME
	Texts      string  // how free text is sent: [TextsAttached], [TextsNone] or [TextsPlain]; default: TextsAttached
	// Directories are sent with the input of each call, so that the region can analyze its paths. [Client.OpenSession]
	// defaults them to [WorkingDirectories].
	Directories Directories
	// Effects derives the effects of a call that declares none, or returns nil. The function Effects of package
	// sdk/go/localanalysis also reads the disk, which the region cannot see. A private shell command needs it: see
	// [Payload.WithEffects].
	Effects func(
		tool string, input pci.Value, labels map[string][]string, tools effect.Declarations,
	) ([]effect.Effect, error)
	// Mask hides the secrets in a memory before it is signed. Set it to Mask of package guard/secret. [Client.Remember]
	// needs it.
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

// Context has the facts about a region that a signer needs. A payload may leave them out.
type Context struct {
	PolicyHash string
	Region     string
	Document   string // digest of the active federation document, which is the state_hash of a session's first proof
	StateHash  string // head of the payload's session, if the action builds on one
	// Labels has the patterns of each label of the constitution, for [Sender.Effects].
	Labels map[string][]string
	Tools  effect.Declarations // of the constitution, for [Sender.Effects]

	tierMax budget.Tier
}

// Payload is an action of an agent before it is signed.
type Payload struct {
	Action     string
	Data       pci.Value
	PolicyHash *string // nil: left out
	StateHash  *string // nil: left out

	request *attachment.Text // the text of data.request, if an [Action] has made it
	seed    [32]byte         // see [Action.Seed]
}

// ParsePayload reads a JSON object with the fields action and data, and optionally policy_hash and state_hash.
// An object with session instead of action is the data of a transition, such as {"session", "tool", "input"}.
func ParsePayload(data []byte) (*Payload, error) {
	v, err := pci.Parse(data, pci.Limits{})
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

// BuildsOnHead reports whether the action builds on a head of its session, and so needs a state_hash.
func (p *Payload) BuildsOnHead() bool { return action.Of(p.Action).BuildsOnHead }

// IsCall reports whether the payload is a tool call, which is a transition to computing.
func (p *Payload) IsCall() bool {
	to, given := p.Data.Get("to")
	return p.Action == action.SessionTransition && (!given || to.String() == session.Computing.String())
}

// With returns a copy of the payload with one more field in its data. A field that exists keeps its value.
func (p *Payload) With(name string, value any) (*Payload, error) {
	data, err := withMember(p.Data, name, value)
	if err != nil {
		return nil, fmt.Errorf("add data.%s: %w", name, err)
	}

	changed := *p
	changed.Data = data
	return &changed, nil
}

// Session returns the session that the payload names, or "".
func (p *Payload) Session() string {
	if !action.SessionFamily.Has(p.Action) {
		return ""
	}
	return p.Data.At("session").String()
}

// Complete adds what the payload left out, and signs it. Actions that do not build on a session's head get data.region.
// Free text is handled as [Sender.Texts] says, and missing effects as [Payload.WithEffects] says.
// A transition without a state_hash opens its session.
// This function sends no requests; [Client.Complete] does.
// The error matches [ErrNoEffects] for a private shell command whose effects are neither declared nor derived.
func Complete(payload *Payload, sender Sender, known Context) (*Proof, error) {
	if sender.Key == nil {
		return nil, errors.New("sign a payload: no key was given")
	}

	payload, err := payload.WithEffects(sender, known)
	if err == nil {
		payload, err = payload.withFolders(sender)
	}
	if err != nil {
		return nil, err
	}

	payload, texts, err := payload.detach(sender.Texts)
	if err != nil {
		return nil, err
	}
	if payload.request != nil {
		texts = append(texts, *payload.request)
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
	if payload.Action == action.SessionOpen && (payload.StateHash == nil || *payload.StateHash == "") {
		draft.StateHash = known.Document
	}

	// A session's first proof names the region, or else anybody could replay the session in another one.
	opens := payload.Action == action.SessionTransition && cmp.Or(draft.StateHash, known.Document) == known.Document
	if opens {
		draft.StateHash = known.Document
	}
	if (opens || !payload.BuildsOnHead()) && known.Region != "" && !payload.has("region") {
		if draft.Data, err = withMember(payload.Data, "region", known.Region); err != nil {
			return nil, fmt.Errorf("complete a payload: %w", err)
		}
	}

	env, err := pci.Sign(draft, sender.Key)
	if err != nil {
		return nil, err
	}
	return &Proof{env, texts}, nil
}

func (p *Payload) has(member string) bool {
	_, has := p.Data.Get(member)
	return has
}

// withMember adds a field to an object that does not have it.
func withMember(object pci.Value, name string, value any) (pci.Value, error) {
	members := map[string]any{name: value}
	for _, m := range object.Fields() {
		members[m.Name] = m.Value
	}
	return pci.FromGo(members)
}

// Complete reads the policy_hash from the region and calls the function [Complete]. If an action builds on a session
// and has no state_hash, it uses the session's only tip.
// A call opens a session that does not exist. For other steps, the error then matches [wire.ErrNotFound].
func (c *Client) Complete(ctx context.Context, p *Payload, s Sender) (*Proof, error) {
	known, err := c.Context(ctx)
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

// Tip returns the only tip of a session. It returns an error if the session has no tip, or several.
// The error matches [wire.ErrNotFound] if there is no such session.
func (c *Client) Tip(ctx context.Context, id string) (wire.Tip, error) {
	if id == "" {
		return wire.Tip{}, errors.New("the payload has neither state_hash nor data.session: add one of them")
	}

	s, err := c.Session(ctx, id)
	if errors.Is(err, wire.ErrNotFound) {
		return wire.Tip{}, fmt.Errorf("the region has no session %q: check its name, or open it with a first call (%w)",
			id, wire.ErrNotFound)
	}
	if err != nil {
		return wire.Tip{}, err
	}
	return onlyTip(id, s)
}

func onlyTip(id string, s *wire.Session) (wire.Tip, error) {
	switch len(s.Tips) {
	case 1:
		return s.Tips[0], nil
	case 0:
		return wire.Tip{}, fmt.Errorf("session %s is over: it has no tip to build on, so use a new session", id)
	}

	var heads strings.Builder
	for _, t := range s.Tips {
		fmt.Fprintf(&heads, "\n  %s %s", t.Head, t.State)
	}

	return wire.Tip{}, fmt.Errorf("session %s has %d tips: set state_hash to the one to build on:%s",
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
	if err := json.Unmarshal(p.Constitution, &constitution); err != nil && len(p.Constitution) > 0 {
		return Context{}, fmt.Errorf("read the constitution: %w", err)
	}

	return Context{
		PolicyHash: p.PolicyHash,
		Region:     p.Region,
		Document:   p.DocumentDigest,
		Labels:     constitution.Labels,
		Tools:      constitution.Tools,
		tierMax:    constitution.Budget.TierMax,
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

// ErrNoEffects indicates a shell command that the region does not receive, and whose effects the call does not state.
var ErrNoEffects = errors.New("the call has a private command, but no effects: send its input, declare its effects, " +
	"or set Sender.Effects to shell.Effects of package sdk/go/localanalysis")

// WithEffects adds the result of [Sender.Effects] to a call that has no data.effects. It returns all other payloads
// unchanged, and the region then derives the effects.
//
// The region cannot do that with [TextsNone]. The error for an input with the field command or cmd is then
// [ErrNoEffects], unless Sender.Effects is set.
func (p *Payload) WithEffects(sender Sender, known Context) (*Payload, error) {
	// A call that names its own directories may run on another machine, about which this disk says nothing.
	leftToRegion := (sender.Effects == nil || p.has("folders")) && sender.Texts != TextsNone
	if leftToRegion || !p.IsCall() || p.has("effects") {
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

	tool := p.Data.At("tool").String()
	effects, err := sender.Effects(tool, input, known.Labels, known.Tools)
	if err != nil {
		return nil, fmt.Errorf("derive the effects of a call: %w", err)
	}
	if effects == nil {
		return p, nil
	}

	// The region does not believe a dry run that it cannot see, and would take a signed read for a lie.
	declared, _ := known.Tools.Find(tool).Effect(false)
	if sender.Texts == TextsNone && declared.Changes() && !slices.ContainsFunc(effects, effect.Effect.Changes) {
		effects = effect.Union(effects, []effect.Effect{declared})
	}
	return p.With("effects", membersOf(effects))
}
