package auth

import (
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// limitedMax is the number of senders after which a [Limiter] drops the oldest ones. It stores at most twice as
	// many.
	limitedMax = 10_000
)

// Limiter limits the requests of each sender.
type Limiter struct {
	perSecond int

	mu sync.Mutex
	// now has the senders since the maps were last exchanged. before has those of the time before that.
	now, before map[string]*rate.Limiter
}

// NewLimiter returns a limiter that allows each sender perSecond requests a second, in bursts of up to that many.
func NewLimiter(perSecond int) *Limiter {
	return &Limiter{perSecond: perSecond, now: map[string]*rate.Limiter{}}
}

// Take counts a request. If the sender has exceeded the limit, Take returns how long the sender should wait.
func (l *Limiter) Take(sender string) (wait time.Duration) {
	l.mu.Lock()
	one := l.now[sender]
	if one == nil {
		one = l.before[sender]
		if one == nil {
			one = rate.NewLimiter(rate.Limit(l.perSecond), l.perSecond)
		}
		if len(l.now) >= limitedMax {
			l.now, l.before = map[string]*rate.Limiter{}, l.now
		}
		l.now[sender] = one
	}
	l.mu.Unlock()
	at := time.Now()
	r := one.ReserveN(at, 1)
	wait = r.DelayFrom(at)
	if wait > 0 {
		r.CancelAt(at)
	}
	return wait
}
