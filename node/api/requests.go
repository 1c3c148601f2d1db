package api

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
)

// The arguments of a waiting call go only to readers, to the login or token of an approver who may decide it, and to a
// key that may approve it if that comes over the connection of its owner's workstation. The workstation alone can list
// the calls, but not their arguments, because its agents can read its key. The approver's key alone reads nothing.

const (
	approverParam = "approver"
	callParam     = "call"
	stateParam    = "state"
	skipParam     = "skip"

	// requestsPerPage is small, because each request can have two texts of 64 KiB.
	requestsPerPage = 10
)

var callPrefixPattern = regexp.MustCompile(`^[0-9a-f]{1,64}$`)

func (s *Server) requestRoutes() []route {
	const hexDigits = "64 lowercase hex digits"
	approver := param{in: inQuery, name: approverParam, about: "Only calls that this public key can approve"}
	prefix := param{in: inQuery, name: callParam, about: "Filter by call ID prefix"}
	call := param{in: inPath, name: callParam, about: "Call ID"}
	state := param{in: inQuery, name: stateParam, about: "Filter by state", choices: []string{
		string(outcome.RequestPending), string(outcome.RequestApproved),
		string(outcome.RequestRejected), string(outcome.RequestExpired),
	}}
	skip := param{
		in: inQuery, name: skipParam, choices: []string{"agent"},
		about: "With `after`, skip the remaining calls of the agent that the previous page ended on",
	}

	return []route{
		get(auth.Agent, "/v1/approvals", "List approval requests", wire.Requests{}, s.inbox,
			like(approver, digestPattern, "a public key of "+hexDigits), state,
			like(prefix, callPrefixPattern, "a call ID of up to "+hexDigits),
			after(), skip, limit(requestsPerPage, requestsPerPage), consistency()).showing(),
		get(auth.Agent, "/v1/agents/{id}/requests/{call}", "Get the state of an approval request",
			wire.Request{}, s.oneRequest,
			id("ID of the agent or one of its instances"), like(call, digestPattern, "a call ID of "+hexDigits),
			consistency()).
			or(http.StatusNotFound).showing(),
	}
}

const approverNeedsLogin = "An approver's key does not grant read access on its own. Use it with a login, or on " +
	"the approver's workstation."

// sight says how much of a request a caller may see.
type sight int

const (
	seesNothing sight = iota
	seesState
	seesReason // also that of a rejection
	seesAll
)

// agentWithKey returns the active agent with a key, which may be nil. found is false if there is none.
func (v view) agentWithKey(key *[32]byte) (agent *registry.Agent, found bool, err error) {
	if key == nil {
		return nil, false, nil
	}

	agent, err = v.activeAgent(*key)
	if errors.Is(err, fsm.ErrNotFound) {
		return nil, false, nil
	}
	return agent, err == nil, err
}

// isApproverAtWorkstation reports whether the sender proves an approver's key, over the connection of a workstation of
// the same owner.
func (v view) isApproverAtWorkstation(who *auth.Principal) (bool, error) {
	if who.PeerKey() == nil {
		return false, nil
	}

	_, err := v.workstationOf(*who.PeerKey(), *who.Key())
	if errors.Is(err, fsm.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// deciderOf returns the key to whose requests an approver's login is limited. It returns nil for any other sender.
func deciderOf(who *auth.Principal) *[32]byte {
	id, _ := who.Identity()
	if id.Key == [32]byte{} || who.Has(auth.Reader) {
		return nil
	}
	return &id.Key
}

func (s *Server) inbox(r *http.Request, params args) (*reply, error) {
	filter := approvals.RequestFilter{
		After: params[afterParam],
		State: outcome.RequestState(params[stateParam]),
		Call:  params[callParam],
	}
	if key := new([32]byte); pci.DecodeHex(key[:], params[approverParam]) {
		filter.Approver = key
	}

	// A position is an account, a hyphen, and a call in hexadecimal digits. These all sort before z.
	if account, _, found := strings.Cut(filter.After, "-"); found && params[skipParam] != "" {
		filter.After = account + "-z"
	}

	who := principalOf(r)
	filter.Decider = deciderOf(who)
	return s.readEntries(r, params.consistency(), func(v view) (*reply, error) {
		sees, err := v.sightOfInbox(who, filter.Approver)
		if err != nil {
			return nil, err
		}
		if sees == seesNothing {
			return nil, refusal(who, "Only readers can list all approval requests. "+
				"Once an operator has accepted an approver, its login and its owner's agents and tokens can list "+
				"that approver's requests. "+
				approverNeedsLogin)
		}

		page, err := s.inboxPage(r.Context(), v, filter, params.limit(), sees)
		if len(page.Requests) > 0 {
			logAttachments(r)
		}
		return jsonReply(page, err)
	})
}

// inboxTextBytes ends a page of requests early. Escaping makes a text up to six times as long, and one agent must not
// be able to make a page too long for clients.
const inboxTextBytes = 1 << 20

func (s *Server) inboxPage(
	ctx context.Context, v view, filter approvals.RequestFilter, countMax int, sees sight,
) (wire.Requests, error) {
	now := time.Now().UnixMilli()
	list, next, err := v.Approvals().Requests(filter, now, countMax)
	if err != nil {
		return wire.Requests{}, err
	}

	page := wire.Requests{Requests: make([]wire.Request, 0, len(list)), Next: next}
	indexed := s.awaitRequests(ctx, list)
	keys, err := s.lastKeyChange(v, list)
	if err != nil {
		return page, err
	}

	size := 0
	for i := range list {
		if size > inboxTextBytes {
			_, page.Next, err = v.Approvals().Requests(filter, now, i)
			return page, err
		}

		shown, err := s.showRequest(&list[i], sees)
		if err != nil {
			return page, err
		}
		shown.Equal = s.equalCalls(ctx, &list[i], indexed, keys)
		page.Requests = append(page.Requests, shown)

		size += len(shown.Text) + len(shown.Bound)
		for _, attachment := range shown.Attachments {
			size += len(attachment.Text)
		}
	}
	return page, nil
}

// awaitRequests gives the call index a moment to reach some requests. It returns the number of entries in the index.
func (s *Server) awaitRequests(ctx context.Context, list []approvals.Request) int64 {
	if s.cfg.CallIndex == nil || len(list) == 0 {
		return 0
	}

	var latest int64
	for i := range list {
		latest = max(latest, list[i].Entry)
	}
	indexed, _ := s.cfg.CallIndex.Await(ctx, latest) // after an error it is 0, and each request says what is unknown
	return indexed
}

// lastKeyChange returns nil if there is no call index, or no request to compare.
func (s *Server) lastKeyChange(v view, list []approvals.Request) (*callindex.KeyChange, error) {
	if s.cfg.CallIndex == nil || len(list) == 0 {
		return nil, nil //nolint:nilnil // there is none
	}
	return s.cfg.CallIndex.LastKeyChange(v.View)
}

// equalCalls returns the calls that have run under the id of a request, or nil. An approver must not take an index
// that lacks entries, or IDs from different keys, for proof that there are none.
func (s *Server) equalCalls(
	ctx context.Context, asked *approvals.Request, indexed int64, keys *callindex.KeyChange,
) *wire.EqualCalls {
	if s.cfg.CallIndex == nil || indexed < asked.Entry {
		return &wire.EqualCalls{Unknown: true}
	}

	equal, err := s.cfg.CallIndex.EqualCalls(ctx, hexOf(asked.Call), asked.Agent)
	if err == nil && equal == nil {
		equal, err = keys.Uncompared(ctx, asked.Agent, asked.Tool)
	}
	if err != nil {
		return &wire.EqualCalls{Unknown: true}
	}
	return equal
}

func (v view) sightOfInbox(who *auth.Principal, approverKey *[32]byte) (sight, error) {
	if who.Has(auth.Reader) || deciderOf(who) != nil {
		return seesAll, nil
	}
	if approverKey == nil {
		return seesNothing, nil
	}

	isApprover, err := v.isApproverAtWorkstation(who)
	if err != nil {
		return seesNothing, err
	}
	if isApprover && *who.Key() == *approverKey {
		return seesAll, nil
	}

	approver, err := v.activeApprover(*approverKey)
	if errors.Is(err, fsm.ErrNotFound) {
		return seesNothing, nil
	}
	if err != nil {
		return seesNothing, err
	}

	// A request has one credential, so the holder of an approver's token cannot also prove a key.
	if id, _ := who.Identity(); id.Owner != "" && id.Owner == approver.Owner {
		return seesAll, nil
	}

	caller, found, err := v.agentWithKey(who.Key())
	if !found || caller.Payer() != approver.Owner {
		return seesNothing, err
	}
	return seesState, nil
}

func (s *Server) oneRequest(r *http.Request, a args) (*reply, error) {
	var call [32]byte
	pci.DecodeHex(call[:], a[callParam]) // the route has checked it

	who := principalOf(r)
	return s.workView(r.Context(), a.consistency(), func(_ context.Context, v view) (*reply, error) {
		asked, err := v.Approvals().Request(a[idParam], call, time.Now().UnixMilli())
		if errors.Is(err, fsm.ErrNotFound) {
			return nil, failf(http.StatusNotFound,
				"This call is not pending approval: it has already run, its request has ended, or it never "+
					"required approval.")
		}
		if err != nil {
			return nil, err
		}

		sees, err := v.sightOfRequest(who, asked)
		if err != nil {
			return nil, err
		}
		if sees == seesNothing {
			return nil, refusal(who,
				"Only readers and the call's approvers and agent can view this call. "+provesKey+" "+approverNeedsLogin)
		}

		shown, err := s.showRequest(asked, sees)
		if shown.Text != "" || len(shown.Attachments) > 0 {
			logAttachments(r)
		}
		return jsonReply(shown, err)
	})
}

func (v view) sightOfRequest(who *auth.Principal, asked *approvals.Request) (sight, error) {
	if who.Has(auth.Reader) {
		return seesAll, nil
	}

	if key := deciderOf(who); key != nil {
		decides, err := v.Approvals().MayDecide(*key, asked.Agent, asked.Rules, time.Now().UnixMilli())
		if !decides {
			return seesNothing, err
		}
		return seesAll, nil
	}

	caller, isAgent, err := v.agentWithKey(who.Key())
	if err != nil {
		return seesNothing, err
	}
	if isAgent {
		// One replica does not get the arguments of another, which may serve another customer.
		isItsWorkstation := asked.Agent.Admitted != nil && asked.Agent.Admitted.Holder == caller.PublicKey
		if isItsWorkstation || caller.SharesCallsWith(asked.Agent) {
			return seesReason, nil
		}
		return seesNothing, nil
	}

	if isApprover, err := v.isApproverAtWorkstation(who); !isApprover {
		return seesNothing, err
	}
	approves, err := v.Approvals().MayApprove(*who.Key(), asked.Agent, asked.Rules, time.Now().UnixMilli())
	if !approves {
		return seesNothing, err
	}
	return seesAll, nil
}

func (s *Server) showRequest(asked *approvals.Request, sees sight) (wire.Request, error) {
	shown := wire.Request{
		Call: hexOf(asked.Call), State: asked.State, Until: outcome.Time(asked.UntilMillis),
		Entry: asked.Entry, Asked: outcome.Time(asked.AskedMillis), Session: asked.Session,
		AgentID: asked.Agent.ID, Name: cmp.Or(asked.Agent.Name, asked.Agent.ID), Owner: asked.Agent.Payer(),
		Tool: asked.Tool, Effects: asked.Effects, Rules: asked.Rules, Message: asked.Message, By: asked.By,
		Approver: asked.Approver, Decided: asked.Decided, Once: asked.Once, Hidden: sees < seesAll,
		Disclosed: asked.Data.Kind() != pci.NullKind,
	}
	if sees < seesReason {
		return shown, nil
	}

	reason, err := s.textOf(asked.Decided, asked.ReasonText)
	shown.Reason = cmp.Or(asked.Reason, reason.Text)
	if err != nil || sees < seesAll {
		return shown, err
	}

	shown.Amounts = asked.Amounts
	if m := asked.Memory; m != nil {
		shown.Memory = &wire.RequestedMemory{
			Scope: m.Scope, Replaces: m.Replaces, Sources: m.Sources, Until: outcome.Time(m.Until),
		}
	}

	if shown.Disclosed {
		if err := s.addBound(&shown, asked); err != nil {
			return shown, err
		}
	}

	text, err := s.textOf(asked.Entry, asked.Text)
	if text.Text != "" {
		shown.Salt = hexOf(text.Salt)
		shown.Text = text.Text
	}
	return shown, err
}

// addBound adds the signed fields that an approval binds, with their attachments.
func (s *Server) addBound(shown *wire.Request, asked *approvals.Request) error {
	shown.Bound = attachment.BoundFields(asked.Data)

	for _, field := range []pci.Value{asked.Data.At("input"), asked.Data.At("folders"), asked.Data.At("meta", "key")} {
		digest, _ := attachment.ParseDigest(field) // zero for a plain value
		text, err := s.textOf(asked.Entry, digest.SHA256)
		if err != nil {
			return err
		}
		if text.Text != "" {
			shown.Attachments = append(shown.Attachments, wire.Attachment{Salt: hexOf(text.Salt), Text: text.Text})
		}
	}
	return nil
}

// textOf returns the text with a digest beside an entry, or the zero text if this node does not have it.
func (s *Server) textOf(index int64, digest [32]byte) (attachment.Attachment, error) {
	if digest == [32]byte{} {
		return attachment.Attachment{}, nil
	}

	// A read replica has no texts, but an agent that polls it must still learn the answer.
	records, _, err := s.backend.Attachments(index, index, textsBytesMax)
	if _, lacksTexts := errors.AsType[*UnavailableError](err); lacksTexts {
		return attachment.Attachment{}, nil
	}

	for i := range records {
		if records[i].Text.Sum() == digest {
			return records[i].Text, nil
		}
	}
	return attachment.Attachment{}, err
}
