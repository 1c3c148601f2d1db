package operate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// Each attempt of a call is an entry with its own copy of the arguments, and a request for approval has another. Those
// attempts can be in several sessions, and from several instances of an agent. An erasure names only one session or
// agent, so further erasures must name the other copies by their SHA-256.

// ErrSeveralAgents means that the name of a conversation is ambiguous.
var ErrSeveralAgents = errors.New("several agents have a conversation of that name")

// Copies returns the SHA-256 digests of the attachments that would remain on the affected calls after an erasure. The
// erasure's session may be a conversation, in which case the error may be [ErrSeveralAgents]. On error, Copies returns
// the digests found so far.
//
// It requires the reader role and the node's call index.
func Copies(ctx context.Context, region *client.Client, erasure Erasure) ([]string, error) {
	search := newCopySearch(region, erasure)

	var err error
	switch {
	case erasure.Session != "":
		err = search.addConversation(ctx, erasure.Session, "")
	case erasure.AgentID != "":
		err = search.addAgent(ctx, erasure.AgentID)
	default:
		err = search.addByArguments(ctx)
	}
	return search.finish(ctx, err)
}

// AttachmentsOfCall returns the SHA-256 digests of the attachments from every attempt of a call. The id is the same as
// for [client.Calls.Get].
func AttachmentsOfCall(ctx context.Context, region *client.Client, id string) ([]string, error) {
	call, err := region.Calls("").Get(ctx, id)
	if err != nil {
		return nil, err
	}

	search := newCopySearch(region, Erasure{})
	return search.finish(ctx, search.addCall(ctx, call))
}

// AttachmentsOfConversation is [AttachmentsOfCall] for the calls of one agent and its instances in a conversation or a
// session. agent is their name, or the ID of one that made such a call. The error may be [ErrSeveralAgents].
func AttachmentsOfConversation(ctx context.Context, region *client.Client, name, agent string) ([]string, error) {
	search := newCopySearch(region, Erasure{})
	return search.finish(ctx, search.addConversation(ctx, name, agent))
}

type copySearch struct {
	region  *client.Client
	erasure Erasure

	found    map[string]bool     // SHA-256
	names    map[string]bool     // those of them that name a conversation
	requests map[int64]bool      // entries of the requests of the calls that were found
	attempts map[agentName]*kind // of the calls that were added

	unsearched int64 // calls whose conversation the node cannot read
}

// agentName names an agent with its instances.
type agentName struct{ owner, name string }

func nameOf(call *wire.Call) agentName {
	return agentName{call.Person, cmp.Or(call.Agent, call.AgentID)}
}

// kind holds the fields that all attempts of one call share.
type kind struct {
	requests, commands map[string]bool // call IDs and arguments
	conversations      map[string]bool
	approved           map[int64]bool // entries of requests
}

// includes reports whether a call is one of those attempts. A call with the same arguments is a separate one if it has
// made its own request, or has run anyway.
func (k *kind) includes(call *wire.Call) bool {
	if call.Verdict == outcome.Allowed {
		return k.approved[call.RequestEntry]
	}
	if call.Request != "" {
		return k.requests[call.Request]
	}

	// The same arguments in another named conversation are another customer's call.
	isNamed := call.ConversationDigest != "" && call.Conversation != ""
	inOtherConversation := isNamed && !k.conversations[call.Conversation]
	return !call.MayHaveRun() && k.commands[commandOf(call)] && !inOtherConversation
}

// commandOf returns the tool and the arguments of a call, as a list has them.
func commandOf(call *wire.Call) string {
	listed := *call
	calls.Shorten(&listed)
	return describe.Command(&listed, 0)
}

func newCopySearch(region *client.Client, erasure Erasure) *copySearch {
	return &copySearch{
		region:   region,
		erasure:  erasure,
		found:    map[string]bool{},
		names:    map[string]bool{},
		requests: map[int64]bool{},
		attempts: map[agentName]*kind{},
	}
}

// finish completes a search that has not failed, and returns the result.
func (s *copySearch) finish(ctx context.Context, err error) ([]string, error) {
	if err == nil {
		err = s.addAttempts(ctx)
	}
	if err == nil && len(s.requests) > 0 {
		err = errors.Join(s.addDecisions(ctx, action.ApprovalGrant), s.addDecisions(ctx, action.ApprovalEnd))
	}
	if err == nil && s.unsearched > 0 {
		err = fmt.Errorf("this node lacks the attachments that name the conversations of %s",
			format.Count(s.unsearched, "call", "calls"))
	}

	for _, named := range s.erasure.Attachments {
		delete(s.found, named)
	}

	// The names of conversations come last, so that an interrupted erasure can find the rest again.
	var digests, names []string
	for _, digest := range slices.Sorted(maps.Keys(s.found)) {
		if s.names[digest] {
			names = append(names, digest)
		} else {
			digests = append(digests, digest)
		}
	}
	return append(digests, names...), err
}

// visitCalls visits the calls that a query selects.
func (s *copySearch) visitCalls(ctx context.Context, query wire.CallQuery, visit func(*wire.Call) error) error {
	query.Limit = wire.PageItemsMax
	for more := true; more; more = query.Before != 0 {
		page, err := s.region.Calls("").List(ctx, query)
		if err != nil {
			return err
		}

		s.unsearched += page.Unsearched
		for i := range page.Calls {
			if err := visit(&page.Calls[i]); err != nil {
				return err
			}
		}
		query.Before = page.Next
	}
	return nil
}

// addAgent adds the calls of the agent with an ID.
func (s *copySearch) addAgent(ctx context.Context, id string) error {
	return s.visitCalls(ctx, wire.CallQuery{Agent: id}, func(call *wire.Call) error {
		// The query also matches the name of a program.
		if call.AgentID != id {
			return nil
		}
		return s.addCall(ctx, call)
	})
}

// addConversation adds the calls in a conversation or a session. agent may be "".
func (s *copySearch) addConversation(ctx context.Context, name, agent string) error {
	selected := map[agentName]string{} // and how to name each in an error
	isConversation := false
	err := s.visitCalls(ctx, wire.CallQuery{Session: name, Agent: agent}, func(call *wire.Call) error {
		selected[nameOf(call)] = fmt.Sprintf("%q (ID %q)", nameOf(call).name, call.AgentID)
		isConversation = isConversation || call.Session != name
		return nil
	})
	if err != nil {
		return err
	}

	// Agents can share a session of the ledger, but each one names its conversations independently.
	if isConversation && len(selected) > 1 {
		return fmt.Errorf("%w: %s", ErrSeveralAgents, format.List(slices.Sorted(maps.Values(selected))))
	}

	// An ID has selected only one instance, so list the calls again. That also counts the unsearched ones again.
	s.unsearched = 0
	return s.visitCalls(ctx, wire.CallQuery{Session: name}, func(call *wire.Call) error {
		if selected[nameOf(call)] == "" {
			return nil
		}
		return s.addCall(ctx, call)
	})
}

// addByArguments adds the calls whose arguments or request the erasure names. Other attachments have no copies.
func (s *copySearch) addByArguments(ctx context.Context) error {
	for _, digest := range s.erasure.Attachments {
		count, err := s.region.CountAttachments(ctx, []string{digest}, "", "", "")
		if err != nil {
			return err
		}
		if count.Attachments == 0 {
			continue
		}

		entry, err := s.region.Entry(ctx, strconv.FormatInt(count.Last, 10), "")
		if errors.Is(err, merkle.ErrPruned) {
			continue
		}
		if err != nil {
			return err
		}

		if call := entry.Call; call == nil || (call.Request != digest && call.InputDigest != digest) {
			continue
		}

		// Only the index has the name that the agent shares with its instances.
		call, err := s.region.Calls("").Get(ctx, entry.Call.ID)
		if err == nil {
			err = s.addCall(ctx, call)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addCall adds the attachments of a call, and notes how to find its other attempts.
func (s *copySearch) addCall(ctx context.Context, call *wire.Call) error {
	if call.Entry == nil || call.IsEvent() {
		return nil
	}

	attempts := s.attempts[nameOf(call)]
	if attempts == nil {
		attempts = &kind{
			requests:      map[string]bool{},
			commands:      map[string]bool{},
			conversations: map[string]bool{},
			approved:      map[int64]bool{},
		}
		s.attempts[nameOf(call)] = attempts
	}

	attempts.conversations[call.Conversation] = true
	if call.ArgumentsState == "" {
		attempts.commands[commandOf(call)] = true
	}

	// If the call's own arguments are erased already, its request may still have them.
	if call.ArgumentsState == wire.ArgumentsErased && call.RequestEntry != 0 {
		request, err := s.region.Calls("").Get(ctx, strconv.FormatInt(call.RequestEntry, 10))
		if err != nil && !errors.Is(err, wire.ErrNotFound) {
			return err
		}
		if err == nil && request.ArgumentsState == "" {
			attempts.commands[commandOf(request)] = true
		}
	}

	if call.Request != "" {
		attempts.requests[call.Request] = true
	}
	if call.RequestState == outcome.RequestApproved {
		attempts.approved[call.RequestEntry] = true
	}
	return s.addAttachments(ctx, call)
}

// addAttempts adds the attachments of the other attempts of all added calls.
func (s *copySearch) addAttempts(ctx context.Context) error {
	for agent, attempts := range s.attempts {
		verdicts := []outcome.Verdict{outcome.Held, outcome.Denied}
		if len(attempts.approved) > 0 {
			verdicts = append(verdicts, outcome.Allowed)
		}

		for _, verdict := range verdicts {
			query := wire.CallQuery{Agent: agent.name, Person: agent.owner, Verdict: string(verdict)}
			err := s.visitCalls(ctx, query, func(call *wire.Call) error {
				if !attempts.includes(call) {
					return nil
				}
				return s.addAttachments(ctx, call)
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// addAttachments adds the attachments of a call's entry and its result, unless the erasure covers them. It notes the
// call's request for [copySearch.addDecisions].
func (s *copySearch) addAttachments(ctx context.Context, call *wire.Call) error {
	if call.RequestEntry != 0 {
		s.requests[call.RequestEntry] = true
	}

	// Voters drop the reason of a later decision only if an erasure has named the request by its SHA-256.
	if call.RequestState == outcome.RequestPending && call.Request != "" {
		s.found[call.Request] = true
	}

	inSession := call.Session != "" && call.Session == s.erasure.Session
	if inSession || call.AgentID == s.erasure.AgentID || call.Entry == nil {
		return nil
	}

	s.names[call.ConversationDigest] = true
	entries := []int64{*call.Entry}
	if call.ResultEntry != 0 {
		result, err := s.region.Entry(ctx, strconv.FormatInt(call.ResultEntry, 10), "")
		if err != nil {
			return err
		}

		// The step that reports a result can be the next call.
		if result.Call == nil {
			entries = append(entries, call.ResultEntry)
		}
	}
	return s.addEntries(ctx, entries...)
}

// addDecisions adds the reasons of the decisions with one action about the noted requests. They belong to no session
// and to another agent. Voters store no reason for a decision that ends no request.
func (s *copySearch) addDecisions(ctx context.Context, name string) error {
	first := slices.Min(slices.Collect(maps.Keys(s.requests)))
	query := wire.EntryQuery{From: first, Action: name, OldestFirst: true}
	for query.From != 0 {
		page, err := s.region.Entries(ctx, query, "")
		if err != nil {
			return err
		}

		for i := range page.Entries {
			decision := &page.Entries[i]
			if decision.Receipt == nil || !s.requests[decision.Receipt.Ends] {
				continue
			}
			if err := s.addEntries(ctx, decision.Index); err != nil {
				return err
			}
		}
		query.From = page.Next
	}
	return nil
}

func (s *copySearch) addEntries(ctx context.Context, entries ...int64) error {
	for _, index := range entries {
		attachments, err := s.region.Attachments(ctx, strconv.FormatInt(index, 10), "")
		if err != nil && !errors.Is(err, merkle.ErrPruned) {
			return err
		}
		for i := range attachments {
			s.found[fmt.Sprintf("%x", attachments[i].Sum())] = true
		}
	}
	return nil
}
