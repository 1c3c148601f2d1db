package api

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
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

// The arguments of a pending call are visible only to:
//   - readers,
//   - the login or token of an approver who may decide the call, and
//   - a key that may approve the call, if it is presented over the connection of its owner's workstation.
//
// A workstation alone can list the calls without their arguments, because its agents can read its key. An approver's
// key alone can read nothing.

const (
	approverParam = "approver"
	callParam     = "call"
	stateParam    = "state"
	skipParam     = "skip"

	// approvalsPerPage is small, because each request can have two attachments of 64 KiB.
	approvalsPerPage = 10
)

var callPrefixPattern = regexp.MustCompile(`^[0-9a-f]{1,64}$`)

func (s *Server) approvalRoutes() []route {
	const hexDigits = "64 lowercase hex digits"
	approver := param{in: inQuery, name: approverParam, description: "Only calls that this public key can approve"}
	prefix := param{in: inQuery, name: callParam, description: "Filter by call ID prefix"}
	call := param{in: inPath, name: callParam, description: "Call ID"}
	state := param{in: inQuery, name: stateParam, description: "Filter by state", choices: []string{
		string(outcome.RequestPending), string(outcome.RequestApproved),
		string(outcome.RequestRejected), string(outcome.RequestExpired),
	}}
	skip := param{
		in: inQuery, name: skipParam, choices: []string{"agent"},
		description: "With `after`, skip the remaining calls of the agent that the previous page ended on",
	}

	return []route{
		get(auth.Agent, "/v1/approvals", "List approval requests", wire.Requests{}, s.listApprovalRequests,
			withPattern(approver, digestPattern, "a public key of "+hexDigits), state,
			withPattern(prefix, callPrefixPattern, "a call ID of up to "+hexDigits),
			afterCursor(), skip, limitUpTo(approvalsPerPage, approvalsPerPage), consistency()).showingEntries(),
		get(auth.Agent, "/v1/agents/{id}/requests/{call}", "Get the state of an approval request",
			wire.Request{}, s.getApprovalRequest,
			pathID("ID of the agent or one of its instances"),
			withPattern(call, digestPattern, "a call ID of "+hexDigits), consistency()).
			withErrors(http.StatusNotFound).showingEntries(),
	}
}

const approverNeedsLogin = "An approver's key does not grant read access on its own. Use it with a login, or on " +
	"the approver's workstation."

// visibility is how much of an approval request a caller may see. Each level includes the previous ones.
type visibility int

const (
	visibleNothing visibility = iota
	visibleState              // the request and its state, without what the agent or the approver wrote
	visibleReason             // also the reason for a rejection
	visibleAll                // also the call's arguments
)

// agentWithKey returns the active agent that signs with key. found is false if there is none, or if key is nil.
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

// isApproverAtWorkstation reports whether the sender has proved an approver's key over the libp2p connection of a
// workstation with the same owner.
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

// approverKeyOf returns the signing key of the approver whose login sent the request. That login sees only the requests
// which this key may decide. It returns nil for any other sender, including readers.
func approverKeyOf(who *auth.Principal) *[32]byte {
	id, _ := who.Identity()
	if id.Key == [32]byte{} || who.Has(auth.Reader) {
		return nil
	}
	return &id.Key
}

// listApprovalRequests handles GET /v1/approvals. It returns a page of approval requests, with as much of each as the
// sender may see.
func (s *Server) listApprovalRequests(r *http.Request, params args) (*reply, error) {
	filter := approvals.RequestFilter{
		After: params[afterParam],
		State: outcome.RequestState(params[stateParam]),
		Call:  params[callParam],
	}
	if key := new([32]byte); pci.DecodeHex(key[:], params[approverParam]) {
		filter.Approver = key
	}

	// Skip the rest of an agent's requests, so that one agent's flood cannot hide the others. A cursor is an account, a
	// hyphen, and a call ID in hex digits, which all sort before "z".
	if account, _, found := strings.Cut(filter.After, "-"); found && params[skipParam] != "" {
		filter.After = account + "-z"
	}

	who := principalOf(r)
	filter.Decider = approverKeyOf(who)
	return s.withBulkReadSlot(r, params.consistency(), func(v view) (*reply, error) {
		visible, err := v.listVisibility(who, filter.Approver)
		if err != nil {
			return nil, err
		}
		if visible == visibleNothing {
			return nil, deniedError(who, "Only readers can list all approval requests. "+
				"Once an operator has accepted an approver, its login and its owner's agents and tokens can list "+
				"that approver's requests. "+
				approverNeedsLogin)
		}

		page, err := s.approvalsPage(r.Context(), v, filter, params.limit(), visible)
		if len(page.Requests) > 0 {
			logAttachmentAccess(r)
		}
		return jsonReply(page, err)
	})
}

// approvalsPageBytesMax is the size of arguments and attachments after which a page of requests ends early.
const approvalsPageBytesMax = 1 << 20

// approvalsPage returns up to countMax approval requests that match a filter, each with the earlier identical calls.
func (s *Server) approvalsPage(
	ctx context.Context, v view, filter approvals.RequestFilter, countMax int, visible visibility,
) (wire.Requests, error) {
	now := time.Now().UnixMilli()
	list, next, err := v.Approvals().Requests(filter, now, countMax)
	if err != nil {
		return wire.Requests{}, err
	}

	page := wire.Requests{Requests: make([]wire.Request, 0, len(list)), Next: next}
	s.awaitIndexed(ctx, list)
	keys, err := s.lastKeyChange(v, list)
	if err != nil {
		return page, err
	}

	size := 0
	for i := range list {
		// One agent must not be able to make a page too large for clients, and JSON escaping can make a string six
		// times as long. End the page here, and query again for the cursor after i requests.
		if size > approvalsPageBytesMax {
			_, page.Next, err = v.Approvals().Requests(filter, now, i)
			return page, err
		}

		shown, err := s.toWireRequest(&list[i], visible)
		if err != nil {
			return page, err
		}
		shown.Equal = s.equalCalls(ctx, &list[i], keys)
		page.Requests = append(page.Requests, shown)

		size += len(shown.Text) + len(shown.Bound)
		for _, attachment := range shown.Attachments {
			size += len(attachment.Text)
		}
	}
	return page, nil
}

// awaitIndexed waits briefly for the call index to reach the entries of the listed requests.
func (s *Server) awaitIndexed(ctx context.Context, list []approvals.Request) {
	if s.cfg.CallIndex == nil || len(list) == 0 {
		return
	}

	var latest int64
	for i := range list {
		latest = max(latest, list[i].Entry)
	}
	_, _ = s.cfg.CallIndex.Await(ctx, latest) // equalCalls reports an index that is behind
}

// lastKeyChange returns the last change of the region's keys, across which call IDs cannot be compared. It returns nil
// if there is no call index, or no request to compare.
func (s *Server) lastKeyChange(v view, list []approvals.Request) (*callindex.KeyChange, error) {
	if s.cfg.CallIndex == nil || len(list) == 0 {
		return nil, nil //nolint:nilnil // there is none
	}
	return s.cfg.CallIndex.LastKeyChange(v.View)
}

// equalCalls returns the earlier calls with the same call ID as a request, or nil if there are none. The result is
// marked unknown if the node cannot tell, because an approver would take nil as proof that the call has never run.
func (s *Server) equalCalls(
	ctx context.Context, request *approvals.Request, keys *callindex.KeyChange,
) (equal *wire.EqualCalls) {
	unknown := &wire.EqualCalls{Unknown: true}
	if s.cfg.CallIndex == nil {
		return unknown
	}

	err := s.cfg.CallIndex.RetryRebuilt(func() error {
		indexed, err := s.cfg.CallIndex.Await(ctx, 0)
		if err != nil || indexed < request.Entry {
			equal = unknown
			return err
		}

		equal, err = s.cfg.CallIndex.EqualCalls(ctx, hexOf(request.Call), request.Agent)

		// An identical call from before a key change has another ID, so look for calls that cannot be compared.
		if err == nil && equal == nil {
			equal, err = keys.Uncompared(ctx, request.Agent, request.Tool)
		}
		return err
	})
	if err != nil {
		return unknown
	}
	return equal
}

// listVisibility returns how much the sender may see of a list of approval requests. approverKey is the approver by
// which the list is filtered, or nil.
func (v view) listVisibility(who *auth.Principal, approverKey *[32]byte) (visibility, error) {
	// For an approver's login, the caller limits the list to the requests that it may decide.
	if who.Has(auth.Reader) || approverKeyOf(who) != nil {
		return visibleAll, nil
	}
	if approverKey == nil {
		return visibleNothing, nil
	}

	isApprover, err := v.isApproverAtWorkstation(who)
	if err != nil {
		return visibleNothing, err
	}
	if isApprover && *who.Key() == *approverKey {
		return visibleAll, nil
	}

	approver, err := v.activeApprover(*approverKey)
	if errors.Is(err, fsm.ErrNotFound) {
		return visibleNothing, nil
	}
	if err != nil {
		return visibleNothing, err
	}

	// A request has one credential, so the holder of an approver's token cannot also prove a key.
	if id, _ := who.Identity(); id.Owner != "" && id.Owner == approver.Owner {
		return visibleAll, nil
	}

	// An agent of the approver's owner, such as a workstation, gets the list without the arguments.
	caller, found, err := v.agentWithKey(who.Key())
	if !found || caller.Payer() != approver.Owner {
		return visibleNothing, err
	}
	return visibleState, nil
}

// getApprovalRequest handles GET /v1/agents/{id}/requests/{call}. It returns as much of one approval request as the
// sender may see.
func (s *Server) getApprovalRequest(r *http.Request, a args) (*reply, error) {
	var call [32]byte
	pci.DecodeHex(call[:], a[callParam]) // the route has checked it

	who := principalOf(r)
	return s.withViewInSlot(r.Context(), a.consistency(), func(_ context.Context, v view) (*reply, error) {
		request, err := v.Approvals().Request(a[idParam], call, time.Now().UnixMilli())
		if errors.Is(err, fsm.ErrNotFound) {
			return nil, failf(http.StatusNotFound,
				"This call is not pending approval: it has already run, its request has ended, or it never "+
					"required approval.")
		}
		if err != nil {
			return nil, err
		}

		visible, err := v.requestVisibility(who, request)
		if err != nil {
			return nil, err
		}
		if visible == visibleNothing {
			return nil, deniedError(who,
				"Only readers and the call's approvers and agent can view this call. "+
					agentAuthAdvice+" "+approverNeedsLogin)
		}

		shown, err := s.toWireRequest(request, visible)
		if shown.Text != "" || len(shown.Attachments) > 0 {
			logAttachmentAccess(r)
		}
		return jsonReply(shown, err)
	})
}

// requestVisibility returns how much the sender may see of one approval request. Readers and the request's approvers
// see everything. Its agent sees the state and the reason for a rejection.
func (v view) requestVisibility(who *auth.Principal, request *approvals.Request) (visibility, error) {
	if who.Has(auth.Reader) {
		return visibleAll, nil
	}

	if key := approverKeyOf(who); key != nil {
		decides, err := v.Approvals().MayDecide(*key, request.Agent, request.Rules, time.Now().UnixMilli())
		if !decides {
			return visibleNothing, err
		}
		return visibleAll, nil
	}

	caller, isAgent, err := v.agentWithKey(who.Key())
	if err != nil {
		return visibleNothing, err
	}
	if isAgent {
		// Even the request's own agent does not get the arguments. They may come from another of its instances, which
		// may serve another customer.
		isItsWorkstation := request.Agent.Admitted != nil && request.Agent.Admitted.Holder == caller.PublicKey
		if isItsWorkstation || caller.SharesCallsWith(request.Agent) {
			return visibleReason, nil
		}
		return visibleNothing, nil
	}

	if isApprover, err := v.isApproverAtWorkstation(who); !isApprover {
		return visibleNothing, err
	}
	approves, err := v.Approvals().MayApprove(*who.Key(), request.Agent, request.Rules, time.Now().UnixMilli())
	if !approves {
		return visibleNothing, err
	}
	return visibleAll, nil
}

// toWireRequest converts an approval request for the response. It includes only what visible allows, and looks up the
// attachments for that.
func (s *Server) toWireRequest(request *approvals.Request, visible visibility) (wire.Request, error) {
	shown := wire.Request{
		Call: hexOf(request.Call), State: request.State, Until: outcome.Time(request.UntilMillis),
		Entry: request.Entry, Asked: outcome.Time(request.AskedMillis), Session: request.Session,
		AgentID: request.Agent.ID, Name: cmp.Or(request.Agent.Name, request.Agent.ID), Owner: request.Agent.Payer(),
		Tool: request.Tool, Effects: request.Effects, Rules: request.Rules, Message: request.Message, By: request.By,
		Approver: request.Approver, ApprovedBy: request.ApprovedBy, Decided: request.Decided,
		Signed: request.Signed, Missing: request.Missing,
		Once: request.Once, Hidden: visible < visibleAll,
		Disclosed: request.Data.Kind() != pci.NullKind, Retries: request.Retries, Repeats: request.Repeats,
	}
	if visible < visibleReason {
		return shown, nil
	}

	reason, err := s.findAttachment(request.Decided, request.ReasonText)
	shown.Reason = cmp.Or(request.Reason, reason.Text)
	if err != nil || visible < visibleAll {
		return shown, err
	}

	shown.Amounts = request.Amounts
	if m := request.Memory; m != nil {
		shown.Memory = &wire.RequestedMemory{
			Scope: m.Scope, Replaces: m.Replaces, Sources: m.Sources, Until: outcome.Time(m.Until),
		}
	}

	if shown.Disclosed {
		if err := s.addBoundFields(&shown, request); err != nil {
			return shown, err
		}
	}

	key, err := s.findAttachment(request.Entry, request.RepeatedKey)
	if err != nil {
		return shown, err
	}
	shown.Key = key.Text

	text, err := s.findAttachment(request.Entry, request.Text)
	if text.Text != "" {
		shown.Salt = hexOf(text.Salt)
		shown.Text = text.Text
	}
	return shown, err
}

// addBoundFields adds the signed fields that an approval is bound to, and the attachments that they refer to.
func (s *Server) addBoundFields(shown *wire.Request, request *approvals.Request) error {
	shown.Bound = attachment.BoundFields(request.Data)

	for _, field := range []pci.Value{request.Data.At("input"), request.Data.At("directories")} {
		digest, _ := attachment.ParseDigest(field) // zero for a plain value
		text, err := s.findAttachment(request.Entry, digest.SHA256)
		if err != nil {
			return err
		}
		if text.Text != "" {
			shown.Attachments = append(shown.Attachments, wire.Attachment{Salt: hexOf(text.Salt), Text: text.Text})
		}
	}
	return nil
}

// findAttachment returns an entry's attachment with the given digest. It returns the zero value if the digest is zero,
// or if this node does not have the attachment.
func (s *Server) findAttachment(index int64, digest [32]byte) (attachment.Attachment, error) {
	if digest == [32]byte{} {
		return attachment.Attachment{}, nil
	}

	// A read replica stores no attachments, but an agent that polls it must still learn the decision. Damage is an
	// error, or it would look like an erasure.
	records, _, err := s.backend.Attachments(index, index, attachmentsPageBytesMax)
	_, isUnavailable := errors.AsType[*UnavailableError](err)
	if isUnavailable && !errors.Is(err, attachmentstore.ErrDamaged) {
		return attachment.Attachment{}, nil
	}

	for i := range records {
		if records[i].Attachment.Sum() == digest {
			return records[i].Attachment, nil
		}
	}
	return attachment.Attachment{}, err
}
