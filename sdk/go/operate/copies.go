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
	"github.com/bizra/bizra/protocol/attachment"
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

// ErrNotArchived means that a search has found all that it can, but the node lacks entries that may have more.
var ErrNotArchived = errors.New("copies may remain in entries that this node has pruned and has no archive for")

// CopyFinder finds the attachments of the attempts of calls. It requires the reader role. It uses the node's call
// index, or reads the whole ledger if the node has pruned, or if the index lacks a call of the conversation.
//
// On error, its methods return the digests found so far. The error may be [ErrSeveralAgents] or [ErrNotArchived].
type CopyFinder struct {
	Region *client.Client
	// Progress is called during each pass over a pruned ledger, with the entries read and their total. It may be nil.
	Progress func(done, total int64)
	// OnCall is called with each call that the erasure selects, but not with its other attempts. It may be nil.
	OnCall func(*wire.Call)
	// OnAttempt is called with each such call, and with each of its other attempts. It may be nil. A workstation's node
	// also lists the calls that went to other ledgers.
	OnAttempt func(call *wire.Call, isInLedger bool)
	// OnConversation is called with each [wire.ConversationName] of a selected conversation. It may be nil.
	OnConversation func(name string)
}

// FindCopies returns the SHA-256 digests of the attachments that would remain on the affected calls after an erasure.
// The erasure's session may be a conversation.
//
// A voter cannot count the attachments in its archive. On a pruned node, known therefore lists the erasure's digests or
// its session, if they occur in the ledger.
func (f CopyFinder) FindCopies(ctx context.Context, erasure Erasure) (copies, known []string, err error) {
	search, err := f.newSearch(ctx, erasure)
	if err != nil {
		return nil, nil, err
	}

	switch {
	case erasure.Session != "":
		err = search.addConversation(ctx, erasure.Session, "")
	case erasure.AgentID != "":
		err = search.addAgent(ctx, erasure.AgentID)
	case search.scan != nil:
		err = search.scanForArguments(ctx)
	default:
		err = search.addByArguments(ctx)
	}

	copies, err = search.finish(ctx, err)
	return copies, slices.Collect(maps.Keys(search.known)), err
}

// AttachmentsOfCall returns the SHA-256 digests of the attachments from every attempt of a call. The id is the same as
// for [client.Calls.Get]. For a pruned call, it is its own ID, its approval ID or a prefix of its proof's digest.
func (f CopyFinder) AttachmentsOfCall(ctx context.Context, id string) ([]string, error) {
	search, err := f.newSearch(ctx, Erasure{})
	if err != nil {
		return nil, err
	}

	call, err := f.Region.Calls("").Get(ctx, id)

	// The index takes the number of a pruned entry for the prefix of a digest, which may match another call.
	if search.scan != nil && (errors.Is(err, wire.ErrNotFound) || search.scan.isPrunedIndex(id)) {
		call, err = search.scanForCall(ctx, id)
	}
	if err != nil {
		return nil, err
	}
	return search.finish(ctx, search.addCall(ctx, call))
}

// AttachmentsOfConversation is [CopyFinder.AttachmentsOfCall] for the calls of one agent and its instances in a
// conversation or a session. agent is their name, or the ID of one that made such a call.
func (f CopyFinder) AttachmentsOfConversation(ctx context.Context, name, agent string) ([]string, error) {
	search, err := f.newSearch(ctx, Erasure{})
	if err != nil {
		return nil, err
	}

	search.isOpenEnded = true
	return search.finish(ctx, search.addConversation(ctx, name, agent))
}

// copySearch is the state of one search. It first adds the selected calls, and then [copySearch.finish] adds their
// other attempts and the decisions about them.
type copySearch struct {
	finder  CopyFinder
	region  *client.Client
	erasure Erasure

	found               map[string]bool                   // SHA-256 digests of the attachments to erase
	conversationDigests map[string]bool                   // digests of the attachments that name a conversation
	named               map[string]bool                   // see [copySearch.nameConversation]
	requests            map[int64]bool                    // entries of the requests of the calls that were found
	matchers            map[agentIdentity]*attemptMatcher // of the calls that were added

	decisions  map[int64]int64 // the entry of each decision, and that of its request
	unsearched int64           // calls whose conversation the node cannot read
	unmatched  int64           // selected calls whose arguments the node cannot read

	// The remaining fields matter only on a pruned node.
	scan              *ledgerScan     // nil on any other node
	known             map[string]bool // see [CopyFinder.FindCopies]
	agentRegisteredAt outcome.Time    // when the erasure's agent was registered; 0 if it is unknown
	sawSessionOpen    bool            // the earliest entry read of the erasure's session opened it
	isOpenEnded       bool            // the selection has no known first entry, such as a conversation
}

// agentIdentity identifies an agent together with all of its instances.
type agentIdentity struct{ owner, name string }

func identityOf(call *wire.Call) agentIdentity {
	return agentIdentity{call.Person, cmp.Or(call.Agent, call.AgentID)}
}

// attemptMatcher recognizes the other attempts of one agent's selected calls, by the fields that attempts share.
type attemptMatcher struct {
	callIDs, commands map[string]bool // call IDs and arguments
	conversations     map[string]bool
	approvedRequests  map[int64]bool  // entries of requests
	keyedInputs       map[string]bool // digests of inputs, which all calls with one idempotency key share
	erasedInputs      map[string]bool // digests of the inputs of erased calls, whose keys are unknown
}

// matches reports whether a call is an attempt of a selected call. A call with the same arguments is a separate one if
// it has made its own request, or has run, unless it is a retry or a repeat.
func (m *attemptMatcher) matches(call *wire.Call) bool {
	if m.keyedInputs[call.InputDigest] || (m.erasedInputs[call.InputDigest] && hasIdempotencyKey(call)) {
		return true
	}
	if call.Verdict == outcome.Allowed {
		return m.approvedRequests[call.RequestEntry]
	}
	if call.Request != "" {
		return m.callIDs[call.Request]
	}

	// The same arguments in another named conversation are another customer's call.
	isNamed := call.ConversationDigest != "" && call.Conversation != ""
	inOtherConversation := isNamed && !m.conversations[call.Conversation]
	return !call.MayHaveRun() && m.commands[commandOf(call)] && !inOtherConversation
}

func hasIdempotencyKey(call *wire.Call) bool {
	return call.Key != "" || call.Retries != 0 || call.Repeats != 0
}

// commandOf returns a call's tool and arguments, truncated as in a list of calls.
func commandOf(call *wire.Call) string {
	listed := *call
	calls.Shorten(&listed)
	return describe.Command(&listed, 0)
}

// newSearch prepares a search, which scans the ledger if the node has pruned entries.
func (f CopyFinder) newSearch(ctx context.Context, erasure Erasure) (*copySearch, error) {
	status, err := f.Region.Status(ctx)
	if err != nil {
		return nil, err
	}

	search := &copySearch{
		region:              f.Region,
		erasure:             erasure,
		finder:              f,
		found:               map[string]bool{},
		conversationDigests: map[string]bool{},
		named:               map[string]bool{},
		requests:            map[int64]bool{},
		matchers:            map[agentIdentity]*attemptMatcher{},
		known:               map[string]bool{},
		decisions:           map[int64]int64{},
	}

	// A voter cannot look up an expired attachment by its digest.
	if status.Ledger.First > 0 || (status.Retention.KeepDays > 0 && len(erasure.Attachments) > 0) {
		search.scan = f.newLedgerScan(status.Ledger.First, status.Ledger.Size)
	}
	return search, nil
}

// finish adds the other attempts and the decisions of the selected calls, unless err shows that the selection failed.
// It returns the digests found, and an error if they may be incomplete.
func (s *copySearch) finish(ctx context.Context, err error) ([]string, error) {
	if err == nil {
		err = s.addAttempts(ctx)
	}
	if err == nil && len(s.requests) > 0 {
		err = s.addDecisions(ctx)
	}
	if err == nil && s.unsearched > 0 {
		err = fmt.Errorf("this node lacks the attachments that name the conversations of %s: they are lost, or have "+
			"expired without an archive, and a backup may still have them",
			format.Count(s.unsearched, "call", "calls"))
	}
	if err == nil && s.unmatched > 0 {
		err = fmt.Errorf("this node lacks the arguments of %s, so it cannot compare other attempts with them",
			format.Count(s.unmatched, "call", "calls"))
	}
	if err == nil && s.mayMissCopies() {
		err = fmt.Errorf("%w (those before %d)", ErrNotArchived, s.scan.oldest.Index)
	}

	for _, named := range s.erasure.Attachments {
		delete(s.found, named)
	}

	// The attachments that name conversations come last, so that an interrupted erasure can find the rest again.
	var digests, conversationDigests []string
	for _, digest := range slices.Sorted(maps.Keys(s.found)) {
		if s.conversationDigests[digest] {
			conversationDigests = append(conversationDigests, digest)
		} else {
			digests = append(digests, digest)
		}
	}
	return append(digests, conversationDigests...), err
}

// visitCalls visits the calls that some queries select. No call may match more than one of them.
func (s *copySearch) visitCalls(ctx context.Context, queries []wire.CallQuery, visit func(*wire.Call) error) error {
	if s.scan != nil {
		return s.scanCalls(ctx, queries, visit)
	}

	for _, query := range queries {
		if err := s.visitIndexedCalls(ctx, query, visit); err != nil {
			return err
		}
	}
	return nil
}

// visitIndexedCalls visits the calls in the index that a query selects.
func (s *copySearch) visitIndexedCalls(ctx context.Context, query wire.CallQuery, visit func(*wire.Call) error) error {
	query.Limit = wire.PageItemsMax
	for more := true; more; more = query.Before != 0 {
		page, err := s.region.Calls("").List(ctx, query)
		if err != nil {
			return err
		}
		if page.FirstEntry > 0 {
			return errors.New("the node has pruned entries since the search began: try again")
		}

		s.unsearched += page.Unsearched + page.Expired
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
	// Pruned entries can have the agent's calls only if it was registered by then.
	if s.scan != nil {
		agent, err := s.region.Agent(ctx, id)
		if err == nil {
			s.agentRegisteredAt = agent.Registered
		} else if !errors.Is(err, wire.ErrNotFound) {
			return err
		}
	}

	return s.visitCalls(ctx, []wire.CallQuery{{Agent: id}}, func(call *wire.Call) error {
		// The query also matches the name of a program.
		if call.AgentID != id {
			return nil
		}
		return s.addCall(ctx, call)
	})
}

// addConversation adds the calls in a conversation or a session. agent may be "".
func (s *copySearch) addConversation(ctx context.Context, name, agent string) error {
	candidates, err := s.listConversation(ctx, name)
	if err != nil {
		return err
	}

	selected := map[agentIdentity]string{} // and how to name each in an error
	isConversation := false
	for i := range candidates {
		call := &candidates[i]
		if call.Session == name {
			s.known[name] = true
		}
		if calls.Matches(&wire.CallQuery{Agent: agent}, call) {
			selected[identityOf(call)] = fmt.Sprintf("%q (ID %q)", identityOf(call).name, call.AgentID)
			isConversation = isConversation || call.Session != name
		}
	}

	// Agents can share a session of the ledger, but each one names its conversations independently.
	if isConversation && len(selected) > 1 {
		return fmt.Errorf("%w: %s", ErrSeveralAgents, format.List(slices.Sorted(maps.Values(selected))))
	}
	s.isOpenEnded = s.isOpenEnded || isConversation

	// An ID has selected only one instance, so add the calls of all.
	for i := range candidates {
		if selected[identityOf(&candidates[i])] == "" {
			continue
		}
		if err := s.addCall(ctx, &candidates[i]); err != nil {
			return err
		}
		if err := s.nameConversation(ctx, name, &candidates[i]); err != nil {
			return err
		}
	}
	return nil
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
		if err != nil {
			return err
		}

		call := entry.Call
		if call != nil && call.ConversationDigest == digest {
			s.noteAttempt(call, true) // the local log has the name too
		}
		if call == nil || (call.Request != digest && call.InputDigest != digest) {
			continue
		}
		if err := s.addCall(ctx, call); err != nil {
			return err
		}
	}
	return nil
}

// addCall adds the attachments of a selected call, and teaches its agent's matcher to recognize its other attempts.
func (s *copySearch) addCall(ctx context.Context, call *wire.Call) error {
	if call.Entry == nil || call.IsEvent() {
		return nil
	}
	if s.finder.OnCall != nil {
		s.finder.OnCall(call)
	}
	if isInLedger, err := s.isInLedger(ctx, call); !isInLedger || err != nil {
		s.noteAttempt(call, false)
		return err
	}

	matcher := s.matchers[identityOf(call)]
	if matcher == nil {
		matcher = &attemptMatcher{
			callIDs:          map[string]bool{},
			commands:         map[string]bool{},
			conversations:    map[string]bool{},
			approvedRequests: map[int64]bool{},
			erasedInputs:     map[string]bool{},
			keyedInputs:      map[string]bool{},
		}
		s.matchers[identityOf(call)] = matcher
	}

	// A call that needed approval may have earlier attempts anywhere in the ledger.
	s.isOpenEnded = s.isOpenEnded || call.Verdict == outcome.Held || call.RequestEntry != 0
	matcher.conversations[call.Conversation] = true
	if call.ArgumentsState == "" {
		matcher.commands[commandOf(call)] = true
	}

	if call.ArgumentsState == wire.ArgumentsUnavailable || call.ArgumentsState == wire.ArgumentsExpired {
		s.unmatched++
	}

	// If the call's own arguments are erased already, its request may still have them.
	if call.ArgumentsState == wire.ArgumentsErased && call.RequestEntry != 0 {
		request, err := s.region.Entry(ctx, strconv.FormatInt(call.RequestEntry, 10), "")
		if err != nil && !errors.Is(err, merkle.ErrPruned) {
			return err
		}
		if err == nil && request.Call != nil && request.Call.ArgumentsState == "" {
			matcher.commands[commandOf(request.Call)] = true
		}
	}

	if call.Request != "" {
		matcher.callIDs[call.Request] = true
	}
	if call.RequestState == outcome.RequestApproved {
		matcher.approvedRequests[call.RequestEntry] = true
	}

	// Retries and repeats share the digest of their input.
	switch {
	case call.InputDigest == "":
	case hasIdempotencyKey(call):
		matcher.keyedInputs[call.InputDigest] = true
	case call.ArgumentsState == wire.ArgumentsErased: // it may have been retried since
		matcher.erasedInputs[call.InputDigest] = true
	}
	return s.addCallAttachments(ctx, call)
}

// addAttempts adds the attachments of the other attempts of all added calls.
func (s *copySearch) addAttempts(ctx context.Context) error {
	for agent, matcher := range s.matchers {
		verdicts := []outcome.Verdict{outcome.Held, outcome.Denied}
		if len(matcher.approvedRequests)+len(matcher.keyedInputs)+len(matcher.erasedInputs) > 0 {
			verdicts = append(verdicts, outcome.Allowed)
		}

		var queries []wire.CallQuery
		for _, verdict := range verdicts {
			queries = append(queries, wire.CallQuery{Agent: agent.name, Person: agent.owner, Verdict: string(verdict)})
		}

		err := s.visitCalls(ctx, queries, func(call *wire.Call) error {
			if !matcher.matches(call) {
				return nil
			}
			if isInLedger, err := s.isInLedger(ctx, call); !isInLedger || err != nil {
				s.noteAttempt(call, false)
				return err
			}
			return s.addCallAttachments(ctx, call)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// addCallAttachments adds the attachments of a call's entry and its result, unless the erasure covers them. It notes
// the call's request for [copySearch.addDecisions].
func (s *copySearch) addCallAttachments(ctx context.Context, call *wire.Call) error {
	s.noteAttempt(call, true)
	if call.RequestEntry != 0 {
		s.requests[call.RequestEntry] = true
	}

	if call.RequestState == outcome.RequestPending && call.Request != "" && call.Entry != nil {
		if err := s.addPendingRequest(ctx, call); err != nil {
			return err
		}
	}

	// The erasure itself covers the entries of its session or agent.
	inSession := call.Session != "" && call.Session == s.erasure.Session
	if inSession || call.AgentID == s.erasure.AgentID || call.Entry == nil {
		return nil
	}

	s.conversationDigests[call.ConversationDigest] = true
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
	return s.addEntryAttachments(ctx, entries...)
}

// addPendingRequest adds the SHA-256 of a pending call's request. If the request is decided later, voters discard the
// decision's reason only if an erasure has named this digest.
func (s *copySearch) addPendingRequest(ctx context.Context, call *wire.Call) error {
	index := strconv.FormatInt(*call.Entry, 10)
	recorded, err := s.region.Entry(ctx, index, "")
	if err != nil {
		return err
	}

	// A memory's request is a hash of its fields, and has no attachment. Any other request counts only if the agent
	// sent its text, because an agent can sign the digest of someone else's attachment.
	attachments, err := s.region.Attachments(ctx, index, "")
	isRequest := func(attached attachment.Attachment) bool { return fmt.Sprintf("%x", attached.Sum()) == call.Request }
	if recorded.Action == action.MemoryStore || slices.ContainsFunc(attachments, isRequest) {
		s.found[call.Request] = true
	}
	return err
}

// addDecisions adds the reasons of the decisions about the noted requests. They belong to no session and to another
// agent. Voters store no reason for a decision that ends no request.
func (s *copySearch) addDecisions(ctx context.Context) error {
	// A scan has collected the decisions already.
	if s.scan == nil {
		err := errors.Join(s.collectDecisions(ctx, action.ApprovalGrant), s.collectDecisions(ctx, action.ApprovalEnd))
		if err != nil {
			return err
		}
	}

	maps.DeleteFunc(s.decisions, func(_, request int64) bool { return !s.requests[request] })
	return s.addEntryAttachments(ctx, slices.Sorted(maps.Keys(s.decisions))...)
}

// collectDecisions records in s.decisions the indexed entries of one action, from the earliest of s.requests onward.
func (s *copySearch) collectDecisions(ctx context.Context, actionName string) error {
	first := slices.Min(slices.Collect(maps.Keys(s.requests)))
	query := wire.EntryQuery{From: first, Action: actionName, OldestFirst: true}
	for query.From != 0 {
		page, err := s.region.Entries(ctx, query, "")
		if err != nil {
			return err
		}

		for i := range page.Entries {
			if decision := &page.Entries[i]; decision.Receipt != nil {
				s.decisions[decision.Index] = decision.Receipt.Ends
			}
		}
		query.From = page.Next
	}
	return nil
}

// addEntryAttachments adds the digests of all attachments of the given entries.
func (s *copySearch) addEntryAttachments(ctx context.Context, entries ...int64) error {
	for _, index := range entries {
		attachments, err := s.region.Attachments(ctx, strconv.FormatInt(index, 10), "")
		if err != nil {
			return err
		}
		for i := range attachments {
			s.found[fmt.Sprintf("%x", attachments[i].Sum())] = true
		}
	}
	return nil
}
