package operate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Each attempt of a call has its own copy of the arguments, and a request for approval has another. Those attempts can
// be in several sessions, and from several instances of an agent. An erasure names only one session or agent, so
// further erasures must name the other copies by their SHA-256.

// Copies returns the SHA-256 digests of the attachments that would remain on the affected calls after an erasure. The
// erasure's session may be a conversation. On error, Copies returns the digests found so far.
//
// It requires the reader role and the node's call index.
func Copies(ctx context.Context, region *client.Client, erasure Erasure) ([]string, error) {
	search := newCopySearch(region, erasure)

	var err error
	switch {
	case erasure.Session != "":
		err = search.addSelected(ctx, wire.ActivityQuery{Session: erasure.Session})
	case erasure.AgentID != "":
		// Any other call with copies has a denied attempt of this agent.
		err = search.addSelected(ctx, wire.ActivityQuery{Agent: erasure.AgentID, Decision: wire.CallApproved})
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

type copySearch struct {
	region  *client.Client
	erasure Erasure

	visited map[int64]bool  // entries of the calls that were added
	agents  map[string]bool // who signed those entries
	inputs  map[string]bool // their arguments
	found   map[string]bool // SHA-256

	unasked map[string]map[string]bool // the arguments of the added calls that needed no approval, by session
}

func newCopySearch(region *client.Client, erasure Erasure) *copySearch {
	return &copySearch{
		region:  region,
		erasure: erasure,
		visited: map[int64]bool{},
		agents:  map[string]bool{},
		inputs:  map[string]bool{},
		found:   map[string]bool{},
		unasked: map[string]map[string]bool{},
	}
}

// finish completes a search that has not failed, and returns the result.
func (s *copySearch) finish(ctx context.Context, err error) ([]string, error) {
	if err == nil {
		err = s.addUnlisted(ctx)
	}
	if err == nil {
		err = s.addResigned(ctx)
	}

	for _, named := range s.erasure.Attachments {
		delete(s.found, named)
	}
	return slices.Sorted(maps.Keys(s.found)), err
}

// addSelected adds the calls that a query selects, and those with a denied attempt in the erasure's session or from its
// agent. A list of calls omits an attempt that a later one has superseded.
func (s *copySearch) addSelected(ctx context.Context, query wire.ActivityQuery) error {
	query.Limit = wire.PageItemsMax
	for more := true; more; more = query.Before != 0 {
		page, err := s.region.Calls("").List(ctx, query)
		if err != nil {
			return err
		}

		for i := range page.Calls {
			// The query also matches the name of a program.
			if call := &page.Calls[i]; query.Agent == "" || call.AgentID == query.Agent {
				if err := s.addCall(ctx, call); err != nil {
					return err
				}
			}
		}
		query.Before = page.Next
	}

	denied := wire.EntryQuery{Session: s.erasure.Session, Agent: s.erasure.AgentID}
	return s.visitDenied(ctx, denied, func(index int64) error { return s.addCallAt(ctx, index) })
}

// addByArguments adds the calls whose arguments or request the erasure names. Other texts have no copies.
func (s *copySearch) addByArguments(ctx context.Context) error {
	for _, digest := range s.erasure.Attachments {
		count, err := s.region.CountAttachments(ctx, []string{digest}, "", "", "")
		if err != nil {
			return err
		}
		if count.Attachments == 0 {
			continue
		}

		entry, texts, err := s.read(ctx, count.Last)
		if err != nil {
			return err
		}

		isNamedInput := func(text attachment.Text) bool { return sumOf(text) == digest && text.Text == inputOf(entry) }
		call, err := s.callAt(ctx, count.Last)
		if call != nil && (call.Request == digest || slices.ContainsFunc(texts, isNamedInput)) {
			err = s.addCall(ctx, call)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// callAt returns the call to which an entry belongs, or nil.
func (s *copySearch) callAt(ctx context.Context, index int64) (*wire.Call, error) {
	call, err := s.region.Calls("").Get(ctx, strconv.FormatInt(index, 10))

	// Get also takes a long index for the beginning of an id.
	if errors.Is(err, wire.ErrNotFound) || (err == nil && !hasEntry(call, index)) {
		return nil, nil //nolint:nilnil // there is none
	}
	return call, err
}

// hasEntry reports whether an index has named a call. A call lists only its latest attempts.
func hasEntry(call *wire.Call, index int64) bool {
	return index < firstIndexLikeID || slices.Contains(call.Entries, index)
}

const firstIndexLikeID = 100_000 // it has [wire.IDPrefixDigitsMin] digits

func (s *copySearch) addCallAt(ctx context.Context, index int64) error {
	call, err := s.callAt(ctx, index)
	if call == nil {
		return err
	}
	return s.addCall(ctx, call)
}

// addCall adds the attachments of a call's attempts and of its result, unless the erasure covers them.
func (s *copySearch) addCall(ctx context.Context, call *wire.Call) error {
	isCovered := s.covers(call.Session, call.AgentID)
	if isCovered && call.Request == "" && len(call.CopyEntries) == 0 {
		return nil
	}

	for _, index := range slices.Concat(call.Entries, call.CopyEntries) {
		entry, texts, err := s.read(ctx, index)
		if err != nil {
			return err
		}

		// A person's decision is in no session, and the step that reports a result can be the next call.
		isNextCall := index == call.ResultEntry && entry.Sent != nil && entry.Sent.Tool != ""
		if entry.Session == "" || isNextCall {
			continue
		}

		s.visited[index] = true
		s.noteInput(call, entry)
		s.addTexts(entry, texts)
	}
	return nil
}

// noteInput notes the arguments in an entry of a call, to find the steps that the call does not list.
func (s *copySearch) noteInput(call *wire.Call, entry *wire.Entry) {
	input := inputOf(entry)
	switch {
	case input == "":
	case call.Request != "":
		s.agents[entry.AgentID] = true
		s.inputs[input] = true
	case s.unasked[entry.Session] == nil:
		s.unasked[entry.Session] = map[string]bool{input: true}
	default:
		s.unasked[entry.Session][input] = true
	}
}

// addResigned is [copySearch.addUnlisted] for calls that needed no approval. After a new constitution, the region
// refuses a step, and its sender signs it again in the same session. The refused step has no row.
func (s *copySearch) addResigned(ctx context.Context) error {
	for _, session := range slices.Sorted(maps.Keys(s.unasked)) {
		err := s.visitDenied(ctx, wire.EntryQuery{Session: session}, func(index int64) error {
			entry, texts, err := s.read(ctx, index)
			if err != nil || !s.unasked[session][inputOf(entry)] {
				return err
			}

			call, err := s.callAt(ctx, index)
			if err == nil && call == nil {
				s.addTexts(entry, texts)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// addUnlisted adds the denied attempts that a call does not list: those that only learned from the region that a person
// must decide, and the oldest of very many requests. They are known by their agent and their arguments.
func (s *copySearch) addUnlisted(ctx context.Context) error {
	for _, agent := range slices.Sorted(maps.Keys(s.agents)) {
		err := s.visitDenied(ctx, wire.EntryQuery{Agent: agent}, func(index int64) error {
			entry, texts, err := s.read(ctx, index)
			if err != nil || !s.inputs[inputOf(entry)] {
				return err
			}

			call, err := s.callAt(ctx, index)
			if err != nil {
				return err
			}

			if !s.isOtherCall(call) {
				s.addTexts(entry, texts)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// isOtherCall reports whether a denied step with equal arguments belongs to a separate call, which keeps its texts.
// call is nil if the step has no row.
func (s *copySearch) isOtherCall(call *wire.Call) bool {
	if call == nil {
		return false
	}
	if isAdded := call.Entry != nil && s.visited[*call.Entry]; isAdded {
		return false
	}

	// A separate call has made its own request, or has run although the region denied its step.
	return call.Request != "" || call.MayHaveRun()
}

// visitDenied visits the denied steps that a query selects. It skips the entries that addCall has read.
func (s *copySearch) visitDenied(ctx context.Context, query wire.EntryQuery, visit func(index int64) error) error {
	query.Outcome = wire.OutcomeDenied
	query.Action = action.SessionTransition
	query.Limit = wire.PageItemsMax

	for more := true; more; more = query.Before != 0 {
		page, err := s.region.Entries(ctx, query, "")
		if err != nil {
			return err
		}

		for i := range page.Entries {
			if index := page.Entries[i].Index; !s.visited[index] {
				if err := visit(index); err != nil {
					return err
				}
			}
		}
		query.Before = page.Next
	}
	return nil
}

// read returns an entry with its attachments. A pruned entry is returned empty.
func (s *copySearch) read(ctx context.Context, index int64) (*wire.Entry, []attachment.Text, error) {
	id := strconv.FormatInt(index, 10)
	entry, err := s.region.Entry(ctx, id, "")
	if errors.Is(err, merkle.ErrPruned) {
		return &wire.Entry{}, nil, nil
	}
	if err != nil || entry.Session == "" {
		return entry, nil, err
	}

	texts, err := s.region.Attachments(ctx, id, "")
	return entry, texts, err
}

func (s *copySearch) addTexts(entry *wire.Entry, texts []attachment.Text) {
	if s.covers(entry.Session, entry.AgentID) {
		return
	}

	for _, text := range texts {
		s.found[sumOf(text)] = true
	}
}

// covers reports whether the erasure names a session or an agent.
func (s *copySearch) covers(session, agent string) bool {
	return (session != "" && session == s.erasure.Session) || (agent != "" && agent == s.erasure.AgentID)
}

func inputOf(entry *wire.Entry) string {
	if entry.Sent == nil {
		return ""
	}
	return entry.Sent.Input
}

func sumOf(text attachment.Text) string { return fmt.Sprintf("%x", text.Sum()) }
