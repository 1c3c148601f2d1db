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
	inboxPagesMax = 1024 // stops a node that paginates forever
	inboxShares   = 5    // the number of flooding agents that it takes to fill a list
)

// WithApproval prepares an action that requires approval. It does not add a ledger entry; submit the returned action,
// for example with [Recorder.Do]. If the call has been approved, the action uses that approval. Otherwise the region
// denies it and shows its unredacted Input to the approvers. To check their decision, call WithApproval again with the
// same action, key, and directories.
//
// If the region has no request for the call yet, only the Call field of the returned request is set.
func (c *Client) WithApproval(ctx context.Context, a Action, s Sender) (Action, *wire.Request, error) {
	a.Approval = ""
	text, err := a.requestText(s)
	if err != nil {
		return a, nil, fmt.Errorf("request approval for %q: %w", a.Tool, err)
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
		a.Approval = call
	}
	return a, request, err
}

// RenewRequest returns the action as a new request for approval, if it is from [Client.WithApproval] and the receipt
// says that its approval does not cover it. That happens if the policy has changed since the request. The old request
// stays approved until the new one is submitted. [Recorder.Do] does this automatically. receipt may be nil.
func (a Action) RenewRequest(receipt *outcome.Receipt) (_ Action, isRenewed bool) {
	usedApproval := a.request != nil && a.Approval != ""
	if !usedApproval || receipt == nil || !outcome.LacksApproval(receipt.Reason) {
		return a, false
	}

	a.Approval = ""
	return a, true
}

// requestText returns the attachment that approvers read, with the call's tool and arguments. Its digest is the call
// ID. The salt is derived from the key and the whole call, so the same call always has the same ID.
func (a Action) requestText(s Sender) (*attachment.Attachment, error) {
	if s.Key == nil {
		return nil, errors.New("a key is required")
	}
	if s.Attachments == AttachmentsNone {
		return nil, errors.New("approvers must be able to read the input: enable attachments")
	}

	// Approvers do not see the description, so rewording it must not evade a rejection or the warning about a repeat.
	a.Description = ""

	// An approval binds the directories and the form of the input, so changing them makes it a different call.
	isPlain := s.Attachments == AttachmentsPlain
	whole, wholeErr := json.Marshal([]any{a.callFields(), cmp.Or(s.Directories, WorkingDirectories()), isPlain})
	shown, shownErr := json.Marshal(map[string]any{"tool": a.Tool, "args": a.Input})
	if err := cmp.Or(wholeErr, shownErr); err != nil {
		return nil, err
	}

	// Ed25519 signatures are deterministic. So a later process derives the same ID without storing anything, and nobody
	// without the key can test a guess of the input against that ID.
	signature, err := s.Key.Sign(fmt.Appendf(nil, "bizra salt of a request\n%x", sha256.Sum256(whole)))
	return &attachment.Attachment{Salt: sha256.Sum256(signature[:]), Text: string(shown)}, err
}

// Request returns the state of an approval request made by an agent or one of its instances. It does not add a ledger
// entry. The key must belong to an instance or to an approver of the call. If key is nil, the client tries its login,
// its token, and [Config.Keys].
//
// The error matches [wire.ErrNotFound] if approval was never requested or must be requested again, because the approval
// was used or is no longer valid, the request was withdrawn, or the denial is more than a day old.
func (c *Client) Request(ctx context.Context, agentID, call string, key pci.Signer) (*wire.Request, error) {
	what := "read status of call " + wire.ShortID(call)
	path := "/v1/agents/" + escape(agentID) + "/requests/" + escape(call)
	found, err := getWithKey[wire.Request](ctx, c, what, path, nil, key)
	if err != nil {
		return nil, err
	}

	// Approvers sign the call ID, so the node must not substitute another call or another text.
	if found.Call != call {
		return nil, fmt.Errorf("%s: the node responded with a different call", what)
	}
	if err := found.Verify(); err != nil {
		return nil, err
	}
	return found, nil
}

// InboxQuery filters approval requests. The zero value selects all requests for a reader, and those that it may decide
// for an approver's login.
type InboxQuery struct {
	// Approver selects the requests that this public key can approve. Readers and the approver receive their contents.
	// Other agents with the same owner, such as a workstation, receive them with [wire.Request.Hidden] set.
	Approver *[32]byte
	// Key authenticates the query. If nil, the client tries its login, its token, and [Config.Keys].
	Key   pci.Signer
	State outcome.RequestState // "" selects all states
	Call  string               // call ID prefix
}

// Inbox is like [Client.InboxPage] but returns all matching requests. It fails if there are more than 10,240.
func (c *Client) Inbox(ctx context.Context, wanted InboxQuery) ([]wire.Request, error) {
	all, more, err := c.InboxPage(ctx, wanted, inboxPagesMax*inboxPageSize)
	if more {
		return nil, errors.New("too many approval requests to list: specify a call or an approver")
	}
	return all, err
}

// InboxPage lists up to countMax requests, sorted by age. An agent and its instances can fill at most a fifth of the
// page, so one agent cannot crowd out the others. more reports whether any requests were omitted; those may be older
// than the ones returned. InboxPage fails if a request's text does not match its call ID.
func (c *Client) InboxPage(
	ctx context.Context, wanted InboxQuery, countMax int,
) (_ []wire.Request, more bool, _ error) {
	const what = "list approval requests"
	query := wanted.values()
	collector := inboxCollector{countMax: countMax, countByAgent: map[[2]string]int{}}

	ended := false
	for pages := 0; pages < inboxPagesMax && !ended && !collector.isFull(); pages++ {
		page, err := getWithKey[wire.Requests](ctx, c, what, "/v1/approvals", query, wanted.Key)
		if err != nil {
			return nil, false, err
		}
		endsInFlood, err := collector.add(page.Requests)
		if err != nil {
			return nil, false, err
		}

		ended = page.Next == ""
		query.Set("after", page.Next)
		query.Del("skip")

		// Skip the remaining requests of an agent that has exceeded its share. Only a full page is certain to end at
		// the agent of its last request.
		if endsInFlood && len(page.Requests) == inboxPageSize {
			query.Set("skip", "agent")
		}
	}

	slices.SortFunc(collector.requests, func(a, b wire.Request) int { return cmp.Compare(a.Entry, b.Entry) })
	return collector.requests, collector.omitted || !ended, nil
}

// inboxCollector collects the requests of [Client.InboxPage].
type inboxCollector struct {
	countMax     int
	requests     []wire.Request
	countByAgent map[[2]string]int // by owner and name
	omitted      bool
}

// isFull reports whether more pages cannot change the result: the list is full, and a request has been omitted.
func (p *inboxCollector) isFull() bool { return p.omitted && len(p.requests) >= p.countMax }

// add verifies the requests of a page, and keeps those that fit in the list and in their agent's share of it.
// endsInFlood reports whether the agent of the last request has exceeded its share.
func (p *inboxCollector) add(page []wire.Request) (endsInFlood bool, _ error) {
	for i := range page {
		if err := page[i].Verify(); err != nil {
			return false, err
		}

		agent := [2]string{page[i].Owner, page[i].Name}
		p.countByAgent[agent]++
		endsInFlood = p.countByAgent[agent] > max(p.countMax/inboxShares, 1)
		if endsInFlood || len(p.requests) >= p.countMax {
			p.omitted = true
		} else {
			p.requests = append(p.requests, page[i])
		}
	}
	return endsInFlood, nil
}

// values returns the query parameters for the first page.
func (q *InboxQuery) values() url.Values {
	query := url.Values{"limit": {strconv.Itoa(inboxPageSize)}}
	if q.Approver != nil {
		query.Set("approver", hex.EncodeToString(q.Approver[:]))
	}
	if q.State != "" {
		query.Set("state", string(q.State))
	}
	if q.Call != "" {
		query.Set("call", q.Call)
	}
	return query
}

// getWithKey is [get], authenticated with a key token. If key is nil, it is [getWithOwnKeys].
func getWithKey[T any](ctx context.Context, c *Client, what, path string, q url.Values, key pci.Signer) (*T, error) {
	if key == nil {
		return getWithOwnKeys[T](ctx, c, what, path, q)
	}

	token, err := c.newKeyToken(ctx, key)
	if err != nil {
		return nil, err
	}
	return get[T](ctx, c.WithToken(token), what, path, q)
}

// GrantFor returns a single-use approval for a request that expires at until. Pass it to [Client.Approve]. The approval
// covers what [wire.Request.Details] returns, so show those details to the approver.
func GrantFor(r *wire.Request, until time.Time) Grant {
	grant := Grant{Call: r.Call, AgentID: r.AgentID, Request: r.Entry, Effects: r.Effects, Until: until, Once: true}
	if r.Bound != "" {
		grant.Binding = sha256.Sum256([]byte(r.Bound))
	}
	return grant
}

// Reject ends a call's request, blocks its call ID for a day, and revokes its approval, if any. The reason, which may
// be empty, is shown to the agent. It is safe to retry. If the region rejects the action, for example because the call
// has already run, Reject returns a receipt and a nil error; check the Err method of [outcome.Receipt].
func (c *Client) Reject(ctx context.Context, r *wire.Request, reason string, s Sender) (*outcome.Receipt, error) {
	data := map[string]any{"agent_id": r.AgentID, "call": r.Call, "request": r.Entry, "reason": reason}
	payload, err := newPayload(action.ApprovalEnd, data)
	if err != nil {
		return nil, err
	}
	return c.signAndSubmit(ctx, payload, s)
}
