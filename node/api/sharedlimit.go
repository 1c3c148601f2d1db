package api

import (
	"context"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/node/internal/auth"
)

// sharesPerPool is the number of senders that it takes to exhaust a pool.
const sharesPerPool = 4

// sharedLimit bounds a resource that requests hold for a while, such as memory, so that no sender can starve the
// others.
//
// Each address can use a share of the common pool. But an attacker may have several addresses, or use the same proxy as
// everyone else. There is therefore also a reserve, of which each credential can use a share.
type sharedLimit struct {
	common   pool
	reserve  pool
	unit     string // what it counts, for error messages
	rejected prometheus.Counter
}

func newSharedLimit(size int64, unit string, rejected prometheus.Counter) *sharedLimit {
	return &sharedLimit{
		common:   pool{size: size, held: map[string]int64{}},
		reserve:  pool{size: size / sharesPerPool, held: map[string]int64{}},
		unit:     unit,
		rejected: rejected,
	}
}

// acquire reserves an amount for the request's sender: from the common pool, or else from the reserve if the sender is
// authenticated. It returns status 429 if neither has room. The caller must call release.
func (l *sharedLimit) acquire(ctx context.Context, amount int64) (release func(), err error) {
	payer := auth.FromContext(ctx).Payer()
	address := payer.Address()
	if l.common.tryAcquire(address, amount) {
		return func() { l.common.release(address, amount) }, nil
	}

	if account := payer.Account(ctx); account != "" && l.reserve.tryAcquire(account, amount) {
		return func() { l.reserve.release(account, amount) }, nil
	}

	l.rejected.Inc()
	return nil, busyf("This node serves at most %d %s at a time, and a quarter of that per address. "+
		"Retry later, or try another node in the region.", l.common.size, l.unit)
}

// pool tracks how much of a fixed amount each sender holds.
type pool struct {
	size int64

	mu    sync.Mutex
	total int64
	held  map[string]int64 // by sender; "" stands for all users of this machine, and may hold everything
}

// tryAcquire reserves an amount for a sender, and reports whether both the pool and the sender's share had room.
func (p *pool) tryAcquire(sender string, amount int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	// A sender that holds nothing may exceed its share. Otherwise it could never get the largest bundle.
	held := p.held[sender]
	exceedsShare := sender != "" && held > 0 && held+amount > p.size/sharesPerPool
	if exceedsShare || p.total+amount > p.size {
		return false
	}

	p.total += amount
	p.held[sender] += amount
	return true
}

func (p *pool) release(sender string, amount int64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.total -= amount
	p.held[sender] -= amount
	if p.held[sender] == 0 {
		delete(p.held, sender)
	}
}

// concurrencyLimit bounds the in-flight requests of one kind, such as long polls, and reports their number in a gauge.
type concurrencyLimit struct {
	limit    *sharedLimit
	inFlight prometheus.Gauge
}

func newConcurrencyLimit(m *metrics, kind string, n int) concurrencyLimit {
	return concurrencyLimit{
		limit:    newSharedLimit(int64(n), kind, m.rejected.WithLabelValues(kind)),
		inFlight: m.waiting.WithLabelValues(kind),
	}
}

// acquire reserves a slot for the request's sender, or returns status 429. The caller must call release.
func (c concurrencyLimit) acquire(ctx context.Context) (release func(), err error) {
	free, err := c.limit.acquire(ctx, 1)
	if err != nil {
		return nil, err
	}

	c.inFlight.Inc()
	return func() {
		c.inFlight.Dec()
		free()
	}, nil
}
