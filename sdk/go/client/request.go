package client

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// inboxPagesMax ends the answers of a node that names further pages for ever.
const inboxPagesMax = 1024

// Request returns the state of a call that an agent or one of its replicas has asked about. It adds no entry. key is
// that of a replica or of an approver of the call. With nil, the client's login, token and [Config.Keys] are tried.
//
// The error matches [ErrNotFound] if the call has never asked, or must ask again: its approval is used or has ended,
// it was withdrawn, or its denial is more than a day old.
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

// Inbox selects requests. The zero value selects all, which only readers may list.
type Inbox struct {
	// Approver is a public key. It selects the requests that this key may approve. Readers and that key get their
	// texts. Other agents of the approver's owner, such as its laptop, get them with [wire.Request.Hidden].
	Approver *[32]byte
	// Key is proved to the node. With nil, the client's login, token and [Config.Keys] are tried.
	Key   pci.Signer
	State outcome.RequestState // "" selects all states
	Call  string               // the beginning of a call's id
}

// Inbox lists requests, oldest first. It fails if a text does not match the id of its call.
func (c *Client) Inbox(ctx context.Context, wanted Inbox) ([]wire.Request, error) {
	const what = "list the calls that ask for approval"
	query := wanted.query()

	var all []wire.Request
	for range inboxPagesMax {
		page, err := getAs[wire.Requests](ctx, c, what, "/v1/approvals", query, wanted.Key)
		if err != nil {
			return nil, err
		}
		for i := range page.Requests {
			if err := page.Requests[i].Verify(); err != nil {
				return nil, err
			}
		}

		all = append(all, page.Requests...)
		if page.Next == "" {
			slices.SortFunc(all, func(a, b wire.Request) int { return cmp.Compare(a.Entry, b.Entry) })
			return all, nil
		}
		query.Set("after", page.Next)
	}
	return nil, fmt.Errorf("%s: there are more than %d pages: name a call or an approver", what, inboxPagesMax)
}

func (in *Inbox) query() url.Values {
	query := url.Values{}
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
func GrantFor(r *wire.Request, until time.Time) Grant {
	return Grant{Call: r.Call, AgentID: r.AgentID, Request: r.Entry, Effects: r.Effects, Until: until, Once: true}
}

// Reject denies a call for a day, and ends its approval if it has one. The agent learns the reason, which may be empty.
// It is safe to repeat. If the region refuses it, for example because the call has run, Reject returns a receipt and no
// error: see [Receipt.Err].
func (c *Client) Reject(ctx context.Context, r *wire.Request, reason string, s Sender) (*Receipt, error) {
	data := map[string]any{"agent_id": r.AgentID, "call": r.Call, "request": r.Entry, "reason": reason}
	payload, err := payloadOf(action.ApprovalEnd, data)
	if err != nil {
		return nil, err
	}
	return c.signAndSubmit(ctx, payload, s)
}
