package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"sync"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/memories"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/memoryindex"
)

const (
	memoryQueryBytesMax    = 32 << 10 // JSON escaping can turn one byte into six
	memoryScopesMax        = 32
	memoryReadsPerOwnerMax = 32 // concurrent reads
)

var memoryPattern = regexp.MustCompile(`^[0-9a-f]{4,64}$`)

func (s *Server) memoryRoutes() []route {
	return []route{
		post(auth.Agent, "/v1/memories/search",
			"Search the memories that the caller can read, best match first, or list the latest if there is no query",
			wire.MemoryQuery{}, wire.MemoryList{}, s.searchMemories).withErrors(http.StatusConflict).showingEntries(),
		get(auth.Agent, "/v1/memories/{id}", "Get a memory with its history", wire.MemoryHistory{}, s.getMemory,
			withPattern(pathID("Memory ID or ID prefix"), memoryPattern,
				"a memory ID of 4 to 64 lowercase hex digits")).
			withErrors(http.StatusNotFound, http.StatusConflict).showingEntries(),
	}
}

// searchMemories handles POST /v1/memories/search. It returns the matching memories that the sender may read.
func (s *Server) searchMemories(r *http.Request, _ args) (*reply, error) {
	body, release, err := s.readObject(r, "query", memoryQueryBytesMax)
	if err != nil {
		return nil, err
	}
	defer release()

	q, err := parseMemoryQuery(body)
	if err != nil {
		return nil, err
	}

	return s.queryMemories(r, func(ctx context.Context, size int64, a *registry.Agent) (any, error) {
		return s.cfg.Memories.Search(ctx, size, a, q)
	})
}

// parseMemoryQuery decodes and validates the body of a search. Its errors never quote the query, because errors are
// logged.
func parseMemoryQuery(body []byte) (q wire.MemoryQuery, err error) {
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	malformed := d.Decode(&q) != nil || d.More() || q.After < 0
	tooLarge := len(q.Query) > memoryindex.QueryBytesMax || len(q.Scopes) > memoryScopesMax
	badLimit := q.Limit < 0 || q.Limit > memoryindex.ResultsMax
	if malformed || tooLarge || badLimit {
		return q, failf(http.StatusBadRequest,
			"Send an object with a query of at most %d bytes, at most %d scopes, and a limit of at most %d. "+
				"All fields are optional. To get the next page, set after to the index of the last memory.",
			memoryindex.QueryBytesMax, memoryScopesMax, memoryindex.ResultsMax)
	}

	if q.Owned && q.Query != "" {
		return q, failf(http.StatusBadRequest, "The owned and query fields cannot be used together.")
	}

	for _, scope := range q.Scopes {
		if err := memory.CheckScope(scope); err != nil && scope != wire.AllTeams {
			return q, failf(http.StatusBadRequest, "Invalid search: %v.", err)
		}
	}

	return q, nil
}

// getMemory handles GET /v1/memories/{id}. It returns a memory with its history.
func (s *Server) getMemory(r *http.Request, a args) (*reply, error) {
	return s.queryMemories(r, func(ctx context.Context, size int64, agent *registry.Agent) (any, error) {
		return s.cfg.Memories.Get(ctx, size, agent, a[idParam])
	})
}

// noMemoriesFailure is the response of a read replica. Its status sends a client to the next node.
func noMemoriesFailure() *failure {
	f := failf(http.StatusServiceUnavailable, "%s", asSentence(memoryindex.ErrNoVoter.Error()))
	f.Type = wire.TypeNoAttachments
	return f
}

// queryMemories authorizes and limits a read of the memory index, and translates the index's errors. It calls read with
// the ledger's size from a linearizable view, and with the agent from [view.memoryReader].
func (s *Server) queryMemories(
	r *http.Request, read func(ctx context.Context, size int64, a *registry.Agent) (any, error),
) (*reply, error) {
	return s.withViewInSlot(r.Context(), Linearizable, func(ctx context.Context, v view) (*reply, error) {
		agent, err := v.memoryReader(ctx, principalOf(r))
		if err != nil {
			return nil, err
		}
		if s.cfg.Memories == nil {
			return nil, noMemoriesFailure()
		}
		release, err := s.memoryReads.acquire(agent, s.cfg.RequestsMax/2)
		if err != nil {
			s.metrics.rejected.WithLabelValues(limitRequests).Inc()
			return nil, err
		}
		defer release()

		logAttachmentAccess(r)
		result, err := read(ctx, v.size, agent)
		if errors.Is(err, memoryindex.ErrRestarted) {
			result, err = read(ctx, v.size, agent) // this waits for the new index
		}
		switch {
		case errors.Is(err, memoryindex.ErrNotFound):
			err = failf(http.StatusNotFound, "Memory not found, or you do not have permission to read it.")
		case errors.Is(err, memoryindex.ErrAmbiguous):
			err = failf(http.StatusConflict, "This ID prefix matches multiple memories. Provide more digits.")
		case errors.Is(err, memoryindex.ErrPageGone):
			err = failf(http.StatusConflict, "There is no next page because %v.", err)
		case errors.Is(err, memoryindex.ErrNoVoter):
			err = noMemoriesFailure()
		case err != nil:
			err = &UnavailableError{
				Reason: "The memory index is still being built or cannot be read; check the node's log",
				Err:    err,
			}
		}

		if list, ok := result.(wire.MemoryList); ok && err == nil {
			return indexReply(list, list.Behind, 0)
		}
		return jsonReply(result, err)
	})
}

// memoryReadLimit bounds the concurrent memory reads, in total and per owner. An agent can make its own reads slow, and
// each one holds a request slot that a proof could use.
type memoryReadLimit struct {
	mu      sync.Mutex
	total   int
	byOwner map[string]int // readers count as the owner ""
}

// acquire reserves a read for an agent's owner, or returns status 429. The agent is nil for a reader. The caller must
// call release.
func (m *memoryReadLimit) acquire(a *registry.Agent, totalMax int) (release func(), err error) {
	owner := cmp.Or(a, new(registry.Agent)).Payer()
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.total >= totalMax || m.byOwner[owner] >= memoryReadsPerOwnerMax {
		return nil, busyf("This node allows %d concurrent memory reads, and %d per owner. "+
			"Retry later, or try another voter.",
			totalMax, memoryReadsPerOwnerMax)
	}

	m.total++
	m.byOwner[owner]++
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.total--
		m.byOwner[owner]--
	}, nil
}

// memoryReader returns the agent to whose scopes a request is limited, or nil if it may read all memories. It returns
// an error if the sender may read none.
func (v view) memoryReader(ctx context.Context, who *auth.Principal) (*registry.Agent, error) {
	// A key token limits the request to that agent even if its connection has the reader role, as on a workstation.
	if who.Has(auth.Reader) && (!who.HasToken() || who.VerifyToken(ctx) == nil) {
		return nil, nil //nolint:nilnil // a reader
	}

	if who.Key() != nil {
		d, err := v.Document()
		if err != nil {
			return nil, err
		}

		// An operator's key does not limit a reader. Without the reader role, it can read nothing.
		region, ok := d.Region(v.Region())
		if ok && region.IsOperator(*who.Key()) && who.Has(auth.Reader) {
			return nil, nil //nolint:nilnil // as a reader
		}
		if a, err := v.activeAgent(*who.Key()); !errors.Is(err, fsm.ErrNotFound) {
			if ok && err == nil {
				a.Owner = memories.OwnerOf(a, region)
			}
			return a, err
		}

		// An SDK client has a new key until its first proof registers it. It gets the scopes that it will have then,
		// which are fewer than a reader gets without a key. A revoked key is not new.
		_, err = v.Registry().AgentByKey(*who.Key())
		if errors.Is(err, fsm.ErrNotFound) && d.Constitution.Limits.OpenRegistration && who.Has(auth.Reader) {
			return &registry.Agent{SelfRegistered: true}, nil
		}
	}

	return nil, deniedError(who, "Only readers and registered agents that have not been revoked can "+
		"read memories. "+agentAuthAdvice)
}
