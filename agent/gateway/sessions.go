package gateway

import (
	"context"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/internal/lru"
)

// A client does not say when its conversation is over, so the gateway ends the turn of an idle session.
const (
	sessionIdle = 30 * time.Minute
	sessionsMax = 1000 // with more, it ends the turns of all sessions without a request
)

type sessionKey struct{ agent, id, dir string }

type sessionUse struct {
	requests int
	last     time.Time
}

// sessions knows the sessions whose turn has not ended. It is safe for concurrent use.
type sessions struct {
	mu   sync.Mutex
	open map[sessionKey]sessionUse

	// fellBack has, by session and model, the backend that responded last, unless it was the first choice.
	fellBack lru.Cache[[2]string, string]
}

func newSessions() sessions {
	fellBack := lru.New[[2]string, string](sessionsMax)
	return sessions{open: map[sessionKey]sessionUse{}, fellBack: fellBack}
}

// pinBackend notes the backend to which a pinned request must go next.
func (s *sessions) pinBackend(session, model, backend string, fellBack bool) {
	key := [2]string{session, model}
	if fellBack {
		s.fellBack.Add(key, backend)
	} else {
		s.fellBack.Remove(key)
	}
}

func (s *sessions) pinnedBackend(session, model string) string {
	backend, _ := s.fellBack.Get([2]string{session, model})
	return backend
}

// countInFlight adds 1 when a request of a session begins, and -1 when it ends.
func (s *sessions) countInFlight(key sessionKey, requests int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[key] = sessionUse{s.open[key].requests + requests, time.Now()}
}

// endIdleTurns ends the turns of the sessions that have had no request for a time.
func (s *sessions) endIdleTurns(ctx context.Context, g *govern.Governor, idle time.Duration) {
	var ended []sessionKey
	s.mu.Lock()
	full := len(s.open) > sessionsMax
	for key, use := range s.open {
		if use.requests == 0 && (full || time.Since(use.last) >= idle) {
			ended = append(ended, key)
			delete(s.open, key)
		}
	}
	s.mu.Unlock()
	for _, key := range ended {
		// End writes its error to the log.
		_ = g.End(ctx, record.Session{Agent: key.agent, ID: key.id, Dir: key.dir})
	}
}
