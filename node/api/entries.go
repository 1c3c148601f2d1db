package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
)

var entryPattern = regexp.MustCompile(`^([0-9]{1,18}|[0-9a-f]{64})$`)

func (s *Server) entryRoutes() []route {
	filter := func(name, about string, choices ...string) param {
		return param{in: inQuery, name: name, description: about, choices: choices}
	}
	var gates []string
	for _, g := range wire.Gates() {
		gates = append(gates, string(g))
	}

	since := param{in: inQuery, name: sinceParam, isTime: true, description: "Only entries at or after this clock time"}
	until := param{in: inQuery, name: untilParam, isTime: true, description: "Only entries before this clock time"}
	return []route{
		get(auth.Agent, "/v1/entries", "List ledger entries, including denials", wire.Entries{}, s.listEntries, since,
			until,
			numberParam(fromParam, "Only entries at or after this index", numberMax),
			numberParam(beforeParam, "Only entries before this index", numberMax),
			filter("outcome", "Filter by outcome", wire.OutcomeAccepted, wire.OutcomeDenied),
			filter("gate", "Only proofs denied by this gate", gates...),
			filter("agent", "Filter by agent"), filter("action", "Filter by action"),
			filter("session", "Filter by session"),
			filter("search", "An entry index, a proof digest, or a session ID"),
			filter("order", "Sort order; defaults to `newest`", "newest", "oldest"),
			pageLimit()).
			withErrors(http.StatusNotFound).showingEntries(),
		get(auth.Agent, "/v1/entries/counts", "Count proofs by time and denying gate",
			wire.GateCounts{}, s.countEntriesByGate,
			param{
				in: inQuery, name: sinceParam, isTime: true,
				description: "Only proofs at or after this wall-clock time",
			},
			param{
				in: inQuery, name: untilParam, isTime: true,
				description: "Only proofs before this wall-clock time",
			},
			timeStep()).
			withErrors(http.StatusNotFound),
		get(auth.Agent, "/v1/entries/sessions", "List sessions, most recently active first",
			wire.ActiveSessions{}, s.listActiveSessions,
			filter("session", "Filter by session; a trailing `*` matches the first 1,000 IDs with this prefix"),
			numberParam(beforeParam, "Only sessions whose latest entry is before this index", numberMax),
			pageLimit()).
			withErrors(http.StatusNotFound),
		get(auth.Agent, "/v1/entries/{id}", "Get an entry with its receipt and the agent's claims", wire.Entry{},
			s.getEntry,
			withPattern(pathID("Entry index or proof digest"), entryPattern,
				"an entry index or a proof digest"),
			consistency()).
			withErrors(http.StatusNotFound, http.StatusGone).showingEntries(),
	}
}

// entryByIndexOrDigest returns the entry that id names, by its decimal index or its proof's digest in hex. The error
// matches [fsm.ErrNotFound] if there is none.
func (v view) entryByIndexOrDigest(id string) (*entry.Entry, error) {
	var digest [32]byte
	if pci.DecodeHex(digest[:], id) {
		entry, err := v.EntryOf(digest)
		return entry, v.explainNotFound(err)
	}
	if index, err := strconv.ParseInt(id, 10, 64); err == nil && index >= 0 && index < v.size {
		return v.Entry(index)
	}
	return nil, fsm.ErrNotFound
}

// firstIndexSince returns the index of the first entry in [from, end) whose clock time is at or after at, or end. It
// uses binary search, so the clock must not go back to before at within that range.
func (v view) firstIndexSince(at time.Time, from, end int64) (index int64, err error) {
	found := sort.Search(int(end-from), func(i int) bool {
		e, readErr := v.Entry(from + int64(i))
		err = cmp.Or(err, readErr)
		return err != nil || e.ClockMillis() >= at.UnixMilli()
	})
	return from + int64(found), err
}

// findEntries returns the indexes of the entries that a query selects. It converts the query's period into ranges of
// indexes. There are several if the region's clock was set back.
func (s *Server) findEntries(ctx context.Context, v view, query wire.EntryQuery) (indexes []int64, err error) {
	setbacks, err := s.cfg.CallIndex.Setbacks(ctx, query.Since, query.Until)
	if err != nil {
		return nil, err
	}

	isOutside := func(index int64) bool { return index <= query.From || index >= query.Before }
	bounds := slices.Concat([]int64{query.From}, slices.DeleteFunc(setbacks, isOutside), []int64{query.Before})
	if !query.OldestFirst {
		slices.Reverse(bounds)
	}

	for i := 1; i < len(bounds) && query.From < query.Before && len(indexes) < query.Limit; i++ {
		part := query
		part.From = min(bounds[i-1], bounds[i])
		part.Before = max(bounds[i-1], bounds[i])
		part.Limit -= len(indexes)
		if err := v.narrowToPeriod(&part); err != nil {
			return nil, err
		}

		found, err := s.cfg.CallIndex.Entries(ctx, part)
		if err != nil {
			return nil, err
		}
		indexes = append(indexes, found...)
	}
	return indexes, nil
}

// narrowToPeriod limits the range of a query to the entries of its period.
func (v view) narrowToPeriod(query *wire.EntryQuery) (err error) {
	if !query.Since.IsZero() {
		query.From, err = v.firstIndexSince(query.Since, query.From, query.Before)
	}
	if err == nil && !query.Until.IsZero() {
		query.Before, err = v.firstIndexSince(query.Until, query.From, query.Before)
	}
	return err
}

// entryQuery translates the parameters of GET /v1/entries into a query for [Server.findEntries]. The query asks for one
// extra entry, which shows whether there is another page.
func (v view) entryQuery(params args) (wire.EntryQuery, error) {
	query := wire.EntryQuery{
		Since:       params.time(sinceParam),
		Until:       params.time(untilParam),
		From:        max(params.number(fromParam, 0), v.first),
		Before:      min(cmp.Or(params.number(beforeParam, 0), v.size), v.size),
		Outcome:     params["outcome"],
		Gate:        wire.Gate(params["gate"]),
		Agent:       params["agent"],
		Action:      params["action"],
		Session:     cmp.Or(params["session"], params["search"]),
		OldestFirst: params["order"] == "oldest",
		Limit:       params.limit() + 1,
	}

	// The search term names either one entry or a session.
	switch e, err := v.entryByIndexOrDigest(params["search"]); {
	case err == nil:
		query.From = max(query.From, e.Index)
		query.Before = min(query.Before, e.Index+1)
		query.Session = params["session"]
	case errors.Is(err, merkle.ErrPruned):
		// The list has no pruned entries, but the number may name a session.
	case !errors.Is(err, fsm.ErrNotFound):
		return query, err
	case params["search"] != "" && params["search"] != query.Session:
		query.Before = 0 // the filters name two different sessions, so nothing matches
	}
	return query, nil
}

// reasonLookupsMax is how many rollbacks on a page get their reason from an attachment. Each may have 64 KiB.
const reasonLookupsMax = 4

// listEntries handles GET /v1/entries. It finds a page of matching entries with the call index, and returns what the
// sender may see of each.
func (s *Server) listEntries(r *http.Request, a args) (*reply, error) {
	return s.queryIndexWithView(r, func(ctx context.Context, v view, attested int64) (any, error) {
		q, err := v.entryQuery(a)
		if err != nil {
			return nil, err
		}

		indexes, err := s.findEntries(ctx, v, q)
		page := &wire.Entries{Entries: []wire.Entry{}}
		reasonLookups := 0
		if len(indexes) > a.limit() {
			page.Next = indexes[a.limit()]
			indexes = indexes[:a.limit()]
			if !q.OldestFirst {
				page.Next++ // the cursor is then the parameter before, which is exclusive
			}
		}

		for _, index := range indexes {
			e, err := v.Entry(index)
			if err != nil {
				return nil, err
			}
			shown := v.visibleEntry(r, e, attested)
			var isDigest bool
			if shown.Action == action.SessionRollback && reasonLookups < reasonLookupsMax {
				isDigest, err = s.resolveReason(principalOf(r), &shown)
			}
			if err := cmp.Or(err, s.addCallRow(ctx, principalOf(r), e, &shown)); err != nil {
				return nil, err
			}
			if isDigest {
				reasonLookups++
			}
			if shown.Call != nil {
				calls.Shorten(shown.Call)
			}
			page.Entries = append(page.Entries, shown)
		}

		if reasonLookups > 0 || slices.ContainsFunc(page.Entries, func(e wire.Entry) bool { return e.Call != nil }) {
			logAttachmentAccess(r, "first", indexes[0], "last", indexes[len(indexes)-1])
		}
		return page, err
	})
}

// getEntry handles GET /v1/entries/{id}. It returns what the sender may see of one entry.
func (s *Server) getEntry(r *http.Request, a args) (*reply, error) {
	return s.withViewInSlot(r.Context(), a.consistency(), func(ctx context.Context, v view) (*reply, error) {
		e, err1 := v.entryByIndexOrDigest(a[idParam])
		attested, err2 := v.AttestedSize()
		if err := cmp.Or(err1, err2); err != nil {
			return nil, err
		}

		shown := v.visibleEntry(r, e, attested)
		hasReason, err1 := s.resolveReason(principalOf(r), &shown)
		lag, err2 := s.addCurrentCallRow(ctx, principalOf(r), v, e, &shown)
		if err := cmp.Or(err1, err2); err != nil {
			return nil, err
		}

		if hasReason || shown.Call != nil {
			logAttachmentAccess(r)
		}
		return indexReply(shown, lag, v.first)
	})
}

// addCurrentCallRow is [Server.addCallRow] for a request that has not waited for the index. An index that is
// behind lacks the call's result, so this waits briefly, and returns the remaining lag.
func (s *Server) addCurrentCallRow(
	ctx context.Context, who *auth.Principal, v view, e *entry.Entry, shown *wire.Entry,
) (lag *wire.IndexLag, err error) {
	usesIndex := s.cfg.CallIndex != nil && e.IsCall() && who.Has(auth.Reader)
	if !usesIndex {
		return nil, s.addCallRow(ctx, who, e, shown)
	}

	err = s.cfg.CallIndex.RetryRebuilt(func() (err error) {
		lag, err = s.awaitIndex(ctx, v)
		return cmp.Or(err, s.addCallRow(ctx, who, e, shown))
	})
	return lag, err
}

// addCallRow sets shown.Call, if the entry is a tool call and the sender may see what its agent sent.
func (s *Server) addCallRow(ctx context.Context, who *auth.Principal, e *entry.Entry, shown *wire.Entry) (err error) {
	if shown.Sent == nil || !e.IsCall() {
		return nil
	}

	// Prefer the index, because only it knows about erasures and about later entries, such as the call's result.
	// But it adds attachments, which an agent's key must not unlock; see [view.attachmentFilter].
	if s.cfg.CallIndex == nil || !who.Has(auth.Reader) {
		shown.Call = &calls.Of(e).Call
	} else if shown.Call, err = s.cfg.CallIndex.Describe(ctx, e); err != nil {
		return err
	}

	shown.Call.Attested = shown.Finality == outcome.FinalityAttested
	return nil
}

// resolveReason replaces a reason that is a digest with the text of the entry's matching attachment, but only for a
// reader. The digest stays if this node does not have the attachment. It reports whether it looked for one, and fails
// only on damage.
func (s *Server) resolveReason(who *auth.Principal, shown *wire.Entry) (isDigest bool, err error) {
	if !who.Has(auth.Reader) || shown.Sent == nil || !strings.HasPrefix(shown.Sent.Reason, "sha256:") {
		return false, nil
	}

	records, _, err := s.backend.Attachments(shown.Index, shown.Index, attachmentsPageBytesMax)
	if errors.Is(err, attachmentstore.ErrDamaged) {
		return true, err
	}

	for i := range records {
		if shown.Sent.Reason == (attachment.Digest{SHA256: records[i].Attachment.Sum()}).String() {
			shown.Sent.Reason = records[i].Attachment.Text
		}
	}
	return true, nil
}

// stringOrDigest returns a string value, or the digest of the attachment that replaces it.
func stringOrDigest(v pci.Value) string {
	if d, ok := attachment.ParseDigest(v); ok {
		return d.String()
	}
	return v.String()
}

// visibleEntry returns an entry as the sender of a request may see it. attested is the number of attested entries.
func (v view) visibleEntry(r *http.Request, entry *entry.Entry, attested int64) wire.Entry {
	shown := callindex.Keys(entry)
	shown.Finality = (&fsm.Receipt{HasEntry: true, Index: entry.Index}).Finality(attested)
	if entry.Envelope == nil {
		shown.Summary = summarizeOutcome(&entry.Outcome)
		return shown
	}

	data := entry.Envelope.Payload.Data
	shown.Receipt = v.visibleReceipt(principalOf(r), entry, attested)
	shown.Claims = &wire.Claims{SNR: entry.Envelope.Metadata.SNRScore, Ihsan: entry.Envelope.Metadata.IhsanScore}

	if shown.Action == action.SessionTransition {
		shown.Claims.ReadResource(data)
		if observation, ok := data.At("observation").Float64(); ok {
			shown.Claims.Observation = &observation
		}

		if v.maySeeSpending(principalOf(r), shown.AgentID) {
			shown.Claims.SpentTokens, _ = data.At("spent", "tokens").Int64()
		}
		shown.Claims.TookMillis = calls.TookMillis(new(calls.MetaOf(entry)))
		if entry.IsCall() {
			shown.Claims.Result = entry.OwnResult()
		}
	}

	// The rest was written by the agent, or derived from its input. Only readers and that agent may see it.
	if v.checkMayView(principalOf(r), entry.Index) != nil {
		return shown
	}

	shown.Analysis = entry.Analysis
	shown.Sent = &wire.Sent{Name: data.At("name").String(), Reason: stringOrDigest(data.At("reason"))}
	if shown.Session != "" {
		shown.Sent.Conversation = wire.ConversationTag(data)
	} else {
		shown.Sent.Name = cmp.Or(shown.Sent.Name, data.At("agent_id").String(), data.At("to").String(),
			data.At("scope").String(), data.At("child").String(), data.At("conversation").String())
	}

	return shown
}

// summarizeOutcome describes an entry that the region wrote itself, and that therefore has no proof.
func summarizeOutcome(o *entry.Outcome) string {
	switch {
	case o.Epoch != nil:
		return fmt.Sprintf("The market settled epoch %d.", o.Epoch.Number)
	case o.Step != nil:
		return fmt.Sprintf("Step %s for version %d of the federation document.", o.Step.Step, o.Step.Version)
	case o.DocumentDigest != "":
		return fmt.Sprintf("The region started its ledger under version %d of the federation document.", o.Document)
	}
	return fmt.Sprintf("State version %d became active.", o.StateVersion)
}

// countEntriesByGate handles GET /v1/entries/counts. It counts the proofs in each time bucket by the gate that denied
// them, and adds this node's counts of rejected proofs that got no entry.
func (s *Server) countEntriesByGate(r *http.Request, a args) (*reply, error) {
	return s.queryTimeBuckets(r, a, func(ctx context.Context, since, until time.Time, step time.Duration) (any, error) {
		counts, err := s.cfg.CallIndex.GateCounts(ctx, since, until, step)
		return wire.GateCounts{
			Counts:     append([]wire.GateCount{}, counts...),
			Unrecorded: s.metrics.unrecordedProofs(),
		}, err
	})
}

// listActiveSessions handles GET /v1/entries/sessions. It lists sessions with their state, most recently active first.
func (s *Server) listActiveSessions(r *http.Request, a args) (*reply, error) {
	return s.queryIndex(r, func(ctx context.Context) (any, error) {
		list, err := s.cfg.CallIndex.Sessions(ctx, a["session"], cmp.Or(a.number(beforeParam, 0), numberMax),
			a.limit()+1)
		if err != nil {
			return nil, err
		}

		// Open a new view, because the index may be ahead of the one that queryIndex opened.
		page := new(wire.ActiveSessions)
		return page, withView(ctx, s.backend, Stale, func(v view) error {
			// The index is pruned after the ledger, so it may still list sessions whose entries are gone.
			list = slices.DeleteFunc(list, func(one wire.ActiveSession) bool { return one.Latest < v.first })
			page.Sessions, page.Next = paginate(list, a, identity, func(last, _ *wire.ActiveSession) int64 {
				return last.Latest
			})

			for i := range page.Sessions {
				if err := s.addSessionState(ctx, v, &page.Sessions[i]); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// addSessionState adds a session's current state. An expired session has none, so it gets what its opening entry and
// its last step show.
func (s *Server) addSessionState(ctx context.Context, v view, shown *wire.ActiveSession) error {
	state, err := v.Session(shown.ID)
	if err == nil {
		shown.Session = v.toWireSession(state)
	}
	if !errors.Is(err, fsm.ErrNotFound) {
		return err
	}

	shown.Expired = true
	shown.Session = wire.Session{ID: shown.ID, Region: v.Region(), Agents: []string{}, Tips: []wire.Tip{}}
	shown.Opened = shown.Active

	last, err1 := s.latestStep(ctx, v, shown.ID)
	if last != nil {
		shown.Last = wire.Tip{Head: last.Outcome.Head, State: last.Outcome.State, Index: last.Index}
		shown.NTU = last.Outcome.NTU
	}

	opening, err2 := s.openingEntry(ctx, v, shown.ID)
	if opening != nil {
		shown.Opener = opening.Envelope.Sender.AgentID
		shown.Opened = outcome.Time(opening.TimeMillis)
	}
	return cmp.Or(err1, err2)
}

// openingEntry returns the entry that opened a session, or nil if the view does not contain it.
func (s *Server) openingEntry(ctx context.Context, v view, session string) (*entry.Entry, error) {
	index, err := s.cfg.CallIndex.Opening(ctx, session)
	if err != nil || index < max(v.first, 1) || index >= v.size {
		return nil, err
	}
	return v.Entry(index)
}

// latestStep returns the latest accepted step of a session, or nil if all are pruned.
func (s *Server) latestStep(ctx context.Context, v view, session string) (*entry.Entry, error) {
	found, err := s.cfg.CallIndex.Entries(ctx, wire.EntryQuery{
		Session: session, Outcome: wire.OutcomeAccepted, From: v.first, Before: v.size, Limit: 1,
	})
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return v.Entry(found[0])
}
