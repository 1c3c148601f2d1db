package api

import (
	"context"
	"net/http"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/node/auth"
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
	from, _ := ctx.Value(senderKey{}).(sender)
	if l.common.take(from.address, amount) {
		return func() { l.common.release(from.address, amount) }, nil
	}

	if from.credential != nil {
		name := from.credential()
		if name != "" && l.reserve.take(name, amount) {
			return func() { l.reserve.release(name, amount) }, nil
		}
	}

	l.turned.Inc()
	return nil, busyf("This node serves %d %s at a time, and a quarter of that for one address. "+
		"Send the same request again later, or to another node of the region.", l.common.size, l.what)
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

// sender says whose shares a request uses.
type sender struct {
	address string // see [ClientAddress]
	// credential calls [Server.credentialName]. That may verify a signature, and few requests need the reserve.
	credential func() string
}

type senderKey struct{}

// withSender adds the sender to a request. The requests with which a page reads its contents have that of the page.
func (s *Server) withSender(r *http.Request) *http.Request {
	ctx := r.Context()
	if ctx.Value(senderKey{}) != nil {
		return r
	}

	from := sender{
		address:    ClientAddress(ctx),
		credential: sync.OnceValue(func() string { return s.credentialName(r) }),
	}
	return r.WithContext(context.WithValue(ctx, senderKey{}, from))
}

// credentialName names the holder of a request's login, token or key. It returns "" for a stranger. All agents of an
// owner have one name, so more keys bring no more shares.
func (s *Server) credentialName(r *http.Request) string {
	if id, err := s.loginOf(r); err == nil {
		return "login of " + id.Name
	}

	id, err := s.identify(r, auth.Agent)
	if err == nil {
		return "token of " + id.Name
	}

	key := s.provenKey(r)
	if key == nil {
		return ""
	}

	name := ""
	_ = s.withView(r.Context(), Stale, func(v view) error { // after an error, the sender counts as a stranger
		agent, err := v.activeAgent(*key)
		if err == nil {
			name = "agents of " + agent.Payer()
		}
		return err
	})
	return name
}
