package discover

import (
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
)

// How long a connection stays open after a request.
const (
	lingerActive = 15 * time.Second       // so that an active user does not wait for a handshake
	lingerIdle   = 250 * time.Millisecond // long enough for a request that follows at once
)

// connHold keeps the connection to a node open while it is needed.
type connHold struct {
	requests int       // in flight
	until    time.Time // the earliest time to close the connection
	timer    *time.Timer
}

// Use keeps the connection to a voter open until done is called, and a little longer. active is false for the
// background requests that a client sends while its user is idle. If the list of voters was last refreshed too long
// ago, Use makes [Finder.Run] start a round of queries.
func (f *Finder) Use(voter peer.ID, active bool) (done func()) {
	linger := lingerIdle
	roundInterval := periodic.Vary(roundIntervalIdle)
	if active {
		linger = lingerActive
		roundInterval = roundIntervalActive
	}

	done = f.holdConn(voter, linger)
	f.mu.Lock()
	defer f.mu.Unlock()

	if time.Since(f.lastRound) >= roundInterval {
		f.roundDue = true
		periodic.Wake(f.wake)
	}
	return done
}

// holdConn keeps the connection to a node open until done is called, and for at least linger after that. The connection
// is closed when all holds on it have expired.
func (f *Finder) holdConn(id peer.ID, linger time.Duration) (done func()) {
	f.mu.Lock()
	defer f.mu.Unlock()

	h := f.holds[id]
	if h == nil {
		h = &connHold{}
		h.timer = time.AfterFunc(linger, func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			if f.holds[id] == h && h.requests == 0 && !time.Now().Before(h.until) {
				delete(f.holds, id)
				_ = f.host.Network().ClosePeer(id) // under mu, so that no request begins meanwhile
			}
		})
		f.holds[id] = h
	}

	h.requests++
	return sync.OnceFunc(func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		h.requests--

		// A short linger must not cut short a longer one from an earlier request.
		wait := max(linger, time.Until(h.until))
		h.until = time.Now().Add(wait)
		h.timer.Reset(wait)
	})
}
