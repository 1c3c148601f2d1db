package client

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	inboxPageSize = 10
	inboxPagesMax = 1024 // ends the responses of a node that names further pages forever
	inboxShares   = 5    // the number of flooding agents that it takes to fill a list
)

// WithApproval prepares an action that a person must approve. It adds no entry: submit the result, as with
// [Recorder.Do]. If the call is approved, the result uses that approval. Otherwise the region refuses it, and shows
// its Input to the approvers, unmasked. Call WithApproval again, with the same action, key and directories, to learn
// their response.
//
// The request has only its Call if the region has none yet.
func (c *Client) WithApproval(ctx context.Context, a Action, s Sender) (Action, *wire.Request, error) {
	a.Approval = ""
	text, err := a.requestText(s)
	if err != nil {
		return a, nil, fmt.Errorf("ask for an approval of %q: %w", a.Tool, err)
	}
	if s.AgentID == "" {
		s.AgentID, _ = c.AgentOf(ctx, s.Key) // an unknown agent has no request
	}

	a.request = text
	a.Seed = text.Salt
	call := fmt.Sprintf("%x", text.Sum())
	request, err := c.Request(ctx, s.ID(), call, s.Key)
	if errors.Is(err, wire.ErrNotFound) {
		return a, &wire.Request{Call: call}, nil
	}

	if err == nil && request.State == outcome.RequestApproved {
		a.request = nil
		a.Approval = call
	}
	return a, request, err
}

// requestText returns what approvers read. Its digest is the call's id.
func (a Action) requestText(s Sender) (*attachment.Text, error) {
	if s.Key == nil {
		return nil, errors.New("no key was given")
	}
	if s.Texts == TextsNone {
		return nil, errors.New("approvers must read its input: send texts beside the ledger")
	}

	// An approval binds the directories and the form of the input, so with others this is another call.
	whole, wholeErr := json.Marshal([]any{a.data(), cmp.Or(s.Directories, WorkingDirectories()), s.Texts == TextsPlain})
	shown, shownErr := json.Marshal(map[string]any{"tool": a.Tool, "args": a.Input})
	if err := cmp.Or(wholeErr, shownErr); err != nil {
		return nil, err
	}

	// Ed25519 signs the same message in the same way. So a later process finds the same id without storing anything,
	// and nobody else can test a guess of the input against that id.
	signature, err := s.Key.Sign(fmt.Appendf(nil, "bizra salt of a request\n%x", sha256.Sum256(whole)))
	return &attachment.Text{Salt: sha256.Sum256(signature[:]), Text: string(shown)}, err
}

// Request returns the state of a call that an agent or one of its instances has asked about. It adds no entry. key is
// that of a replica or of an approver of the call. With nil, the client's login, token and [Config.Keys] are tried.
//
// The error matches [wire.ErrNotFound] if the call has never asked, or must ask again: its approval is used or has
// ended, it was withdrawn, or its denial is more than a day old.
func (c *Client) Request(ctx context.Context, agentID, call string, key pci.Signer) (*wire.Request, error) {
	what := "read the state of call " + wire.ShortID(call)
	found, err := getAs[wire.Request](ctx, c, what, "/v1/agents/"+escape(agentID)+"/requests/"+escape(call), nil, key)
	if err != nil {
		return nil, err
	}
	if found.Call != call {
		return nil, fmt.Errorf("%s: the node answered about another call", what)
	}
	if err := found.Verify(); err != nil {
		return nil, err
	}
	return found, nil
}

// InboxQuery selects requests. The zero value selects all, which only readers may list.
type InboxQuery struct {
	// Approver is a public key. It selects the requests that this key may approve. Readers and that key get their
	// texts. Other agents of the approver's owner, such as its workstation, get them with [wire.Request.Hidden].
	Approver *[32]byte
	// Key is proved to the node. With nil, the client's login, token and [Config.Keys] are tried.
	Key   pci.Signer
	State outcome.RequestState // "" selects all states
	Call  string               // the beginning of a call's id
}

// Inbox is [Client.InboxPage] for a caller that needs all selected requests. It fails if there are over 10,240.
func (c *Client) Inbox(ctx context.Context, wanted InboxQuery) ([]wire.Request, error) {
	all, more, err := c.InboxPage(ctx, wanted, inboxPagesMax*inboxPageSize)
	if more {
		return nil, errors.New("too many calls ask for approval to list them all: name a call or an approver")
	}
	return all, err
}

// InboxPage lists at most countMax requests, sorted by age. One agent with its instances gets at most a fifth of the
// places, so its flood hides no other agent. more is true if some are left out, and these may be older. It fails if a
// text does not match the id of its call.
func (c *Client) InboxPage(
	ctx context.Context, wanted InboxQuery, countMax int,
) (_ []wire.Request, more bool, _ error) {
	const what = "list the calls that ask for approval"
	query := wanted.query()
	part := inboxPart{countMax: countMax, seen: map[[2]string]int{}}

	ended := false
	for pages := 0; pages < inboxPagesMax && !ended && !part.overflows(); pages++ {
		page, err := getAs[wire.Requests](ctx, c, what, "/v1/approvals", query, wanted.Key)
		if err != nil {
			return nil, false, err
		}
		endsInFlood, err := part.add(page.Requests)
		if err != nil {
			return nil, false, err
		}

		ended = page.Next == ""
		query.Set("after", page.Next)
		query.Del("skip")

		// Only a full page is certain to end at the agent of its last request.
		if endsInFlood && len(page.Requests) == inboxPageSize {
			query.Set("skip", "agent")
		}
	}

	slices.SortFunc(part.requests, func(a, b wire.Request) int { return cmp.Compare(a.Entry, b.Entry) })
	return part.requests, part.leftOut || !ended, nil
}

// inboxPart collects the requests of [Client.InboxPage].
type inboxPart struct {
	countMax int
	requests []wire.Request
	seen     map[[2]string]int // by owner and name
	leftOut  bool
}

func (p *inboxPart) overflows() bool { return p.leftOut && len(p.requests) >= p.countMax }

// add takes the requests that fit, and reports whether the agent of the last one has more than its share.
func (p *inboxPart) add(page []wire.Request) (floods bool, _ error) {
	for i := range page {
		if err := page[i].Verify(); err != nil {
			return false, err
		}

		agent := [2]string{page[i].Owner, page[i].Name}
		p.seen[agent]++
		floods = p.seen[agent] > max(p.countMax/inboxShares, 1)
		if floods || len(p.requests) >= p.countMax {
			p.leftOut = true
		} else {
			p.requests = append(p.requests, page[i])
		}
	}
	return floods, nil
}

func (in *InboxQuery) query() url.Values {
	query := url.Values{"limit": {strconv.Itoa(inboxPageSize)}}
	if in.Approver != nil {
		query.Set("approver", hex.EncodeToString(in.Approver[:]))
	}
	if in.State != "" {
		query.Set("state", string(in.State))
	}
	if in.Call != "" {
		query.Set("call", in.Call)
	}
	return query
}

// getAs is [get] with the proof of a key, or [getOwn] if key is nil.
func getAs[T any](ctx context.Context, c *Client, what, path string, query url.Values, key pci.Signer) (*T, error) {
	if key == nil {
		return getOwn[T](ctx, c, what, path, query)
	}

	token, err := c.keyToken(ctx, key)
	if err != nil {
		return nil, err
	}
	return get[T](ctx, c.WithToken(token), what, path, query)
}

// GrantFor returns the approval of a request, for one use before until. Pass it to [Client.Approve].
// It approves what [wire.Request.Details] returns, so show that to the person.
func GrantFor(r *wire.Request, until time.Time) Grant {
	grant := Grant{Call: r.Call, AgentID: r.AgentID, Request: r.Entry, Effects: r.Effects, Until: until, Once: true}
	if r.Bound != "" {
		grant.Binding = sha256.Sum256([]byte(r.Bound))
	}
	return grant
}

// Reject denies a call for a day, and ends its approval if it has one. The agent learns the reason, which may be empty.
// It is safe to repeat. If the region refuses it, for example because the call has run, Reject returns a receipt and no
// error: see the Err method of [outcome.Receipt].
func (c *Client) Reject(ctx context.Context, r *wire.Request, reason string, s Sender) (*outcome.Receipt, error) {
	data := map[string]any{"agent_id": r.AgentID, "call": r.Call, "request": r.Entry, "reason": reason}
	payload, err := payloadOf(action.ApprovalEnd, data)
	if err != nil {
		return nil, err
	}
	return c.signAndSubmit(ctx, payload, s)
}
