package api

import (
	"context"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/node/internal/auth"
)

// shares is the number of senders that it takes to use up a pool.
const shares = 4

// sharedLimit limits something that requests hold for a while, such as memory. No sender can keep the others out.
//
// An address gets a share of the common pool. But a stranger may have several addresses, or use the same proxy as
// everybody else. So there is also a reserve, in which each credential gets a share.
type sharedLimit struct {
	common  pool
	reserve pool
	what    string // what it counts, for a refusal
	turned  prometheus.Counter
}

func newSharedLimit(size int64, what string, turned prometheus.Counter) *sharedLimit {
	return &sharedLimit{
		common:  pool{size: size, held: map[string]int64{}},
		reserve: pool{size: size / shares, held: map[string]int64{}},
		what:    what,
		turned:  turned,
	}
}

// take takes an amount for the sender of a request, or returns the refusal.
func (l *sharedLimit) take(ctx context.Context, amount int64) (release func(), err error) {
	payer := auth.FromContext(ctx).Payer()
	address := payer.Address()
	if l.common.take(address, amount) {
		return func() { l.common.release(address, amount) }, nil
	}

	if account := payer.Account(ctx); account != "" && l.reserve.take(account, amount) {
		return func() { l.reserve.release(account, amount) }, nil
	}

	l.turned.Inc()
	return nil, busyf("This node serves at most %d %s at a time, and a quarter of that per address. "+
		"Retry later, or try another node in the region.", l.common.size, l.what)
}

// pool counts what each sender holds of an amount.
type pool struct {
	size int64

	mu    sync.Mutex
	total int64
	held  map[string]int64 // by sender; "" stands for all users of this machine, and may hold everything
}

func (p *pool) take(name string, amount int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	// A sender that holds nothing may exceed its share. Otherwise it could never get the largest bundle.
	held := p.held[name]
	exceedsShare := name != "" && held > 0 && held+amount > p.size/shares
	if exceedsShare || p.total+amount > p.size {
		return false
	}

	p.total += amount
	p.held[name] += amount
	return true
}

func (p *pool) release(name string, amount int64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.total -= amount
	p.held[name] -= amount
	if p.held[name] == 0 {
		delete(p.held, name)
	}
}
