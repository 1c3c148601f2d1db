package api

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/auth"
)

const (
	leaseCheckInterval = time.Second
	leaseWriteBytes    = 64 << 10 // a long response is written in pieces of this size, with a check before each
)

// lease ends a request when its credential ends. It identifies the sender again before each write, and at intervals
// while the handler waits. So no stream, waiting request or download outlives a token, a key, a login or a role.
type lease struct {
	http.ResponseWriter
	ctx      context.Context // of the request
	cancel   context.CancelFunc
	watching sync.WaitGroup
	// identify is nil while the request has needed no credential. Only the handler's goroutine sets it, and only once.
	identify func() (auth.Identity, error)
	role     auth.Role // at the first check
}

type leaseKey struct{}

// newLease returns a lease, and the request whose context it ends. The caller must call end.
func newLease(w http.ResponseWriter, r *http.Request) (*lease, *http.Request) {
	l := &lease{ResponseWriter: w}
	l.ctx, l.cancel = context.WithCancel(r.Context())
	return l, r.WithContext(context.WithValue(l.ctx, leaseKey{}, l))
}

// holdLease makes a request depend on the credential with which its sender got a role.
func holdLease(r *http.Request, role auth.Role, identify func() (auth.Identity, error)) {
	l, ok := r.Context().Value(leaseKey{}).(*lease)
	if !ok || l.held() {
		return
	}

	l.identify = identify
	l.role = role
	l.watching.Go(func() {
		for periodic.Sleep(l.ctx, leaseCheckInterval) == nil {
			if l.check() != nil {
				l.cancel()
			}
		}
	})
}

func (l *lease) held() bool { return l.identify != nil }

// check returns an error if the sender has lost the role with which the request began.
func (l *lease) check() error {
	if !l.held() {
		return nil
	}
	id, err := l.identify()
	if err == nil && id.Role < l.role {
		return failf(http.StatusForbidden,
			"%s no longer has the role %v. Ask an operator of the region for a token with that role.",
			id.Name, l.role)
	}
	return err
}

// Write implements [http.ResponseWriter].
func (l *lease) Write(data []byte) (written int, err error) {
	for piece := range slices.Chunk(data, leaseWriteBytes) {
		if err := l.check(); err != nil {
			return written, err
		}
		n, err := l.ResponseWriter.Write(piece)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// Unwrap gives [http.ResponseController] access to the connection.
func (l *lease) Unwrap() http.ResponseWriter { return l.ResponseWriter }

func (l *lease) end() {
	l.cancel()
	l.watching.Wait()
}
