package modelcall

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// countMax limits the numbers that a backend reports, so that a proof can hold them and their sums.
const countMax = 1 << 40

// Request is a request to one backend. A fallback is another call.
type Request struct {
	Agent, Session, Dir string    // as in [policy.Call]
	Conversation        string    // as in [policy.Call]
	Context             pci.Value // as in [policy.Call]

	API     string // such as "chat"
	Model   string // the backend's name of the model
	Backend string
	Tier    string // [models.Edge], [models.Local] or [models.Pool]
	Weights string // digest of the weights; "" if it is not known
	Why     string // why the request goes to this backend, for the log

	Body                []byte        // the body, decompressed; it must not change until [Meter.After] returns
	Price               *models.Price // nil if it is not known
	InputMax, OutputMax int64         // most tokens that the call can use

	ExtrasMax dialect.Extras // how much of the call can have a special price

	Parts iter.Seq2[string, []byte] // of Body, with their names, to say where a secret is; may be nil
}

// Response is the outcome of a [Request], also of one that failed.
type Response struct {
	Body []byte // what the backend sent

	InputTokens  int64 // without the cached ones
	CachedTokens int64
	OutputTokens int64
	Extras       dialect.Extras
	Estimated    bool // the backend did not report the counts, or some have an unknown meaning

	FirstToken time.Time // zero if none arrived

	// Error is why there is no response, such as "status 429". It goes only to the log, and must not quote a key.
	Error        string
	Interrupted  bool // the response began, but the client or the backend broke it off
	Truncated    bool // a limit of tokens cut the response or the prompt
	BadArguments bool // the arguments of a tool call are not valid JSON

	// Receipt is a peer's signed receipt as JSON, or nil. The region keeps it as an erasable attachment, up to
	// [attachment.TextBytesMax].
	Receipt       []byte
	ReceiptDigest string
}

// asCall returns the call that a person approves, if a rule asks. It names the model and not the prompt, which differs
// each time.
func (r *Request) asCall() (*policy.Call, error) {
	if r.Session == "" || r.Model == "" || !slices.Contains([]string{models.Edge, models.Local, models.Pool}, r.Tier) {
		return nil, errors.New("a model call requires a session, a model and a tier")
	}
	if max(len(r.Session), len(r.API), len(r.Model), len(r.Backend), len(r.Weights)) > redact.IDBytesMax {
		return nil, fmt.Errorf("session, model and backend names must be at most %d bytes",
			redact.IDBytesMax)
	}

	input, err := pci.FromGo(map[string]any{"model": r.Model, "backend": r.Backend, "tier": r.Tier})
	return &policy.Call{
		Agent:        r.Agent,
		Session:      r.Session,
		Dir:          r.Dir,
		Tool:         effect.ModelTool,
		Input:        input,
		Context:      r.Context,
		Conversation: r.Conversation,
		Event:        "model call",
	}, err
}

// countUsage returns the numbers and the flags of a response.
func (r *Request) countUsage(a *Response) *wire.ModelResponse {
	limited := func(n int64) int64 { return min(max(n, 0), countMax) }
	facts := &wire.ModelResponse{
		InputTokens:  limited(a.InputTokens),
		CachedTokens: limited(a.CachedTokens),
		OutputTokens: limited(a.OutputTokens),
		Estimated:    a.Estimated,
		Interrupted:  a.Interrupted,
		Truncated:    a.Truncated,
		BadArguments: a.BadArguments,
		Receipt:      format.Truncate(a.ReceiptDigest, redact.IDBytesMax),
	}
	if r.Price != nil {
		cost, exact := r.Price.Cost(facts.InputTokens, facts.CachedTokens, facts.OutputTokens, a.Extras)
		facts.Cost = &cost
		facts.Estimated = a.Estimated || !exact
	}
	return facts
}

// spentBy returns what a response adds to the sums of its session and its owner. Cached input costs money, but does not
// count as tokens: a conversation is sent again with each turn.
func spentBy(a *wire.ModelResponse) *budget.Amount {
	return &budget.Amount{Tokens: a.InputTokens + a.OutputTokens, Cost: *cmp.Or(a.Cost, new(int64))}
}

// maxUsage returns what a call can use. Its input may be plain, cached or special, and any price may be the highest
// one.
func (r *Request) maxUsage() (amount budget.Amount) {
	for _, response := range []*Response{
		{InputTokens: r.InputMax},
		{InputTokens: r.InputMax, Extras: r.ExtrasMax},
		{CachedTokens: r.InputMax, Extras: r.ExtrasMax},
	} {
		response.OutputTokens = r.OutputMax
		amount = maxAmount(amount, *spentBy(r.countUsage(response)))
	}
	return amount
}
