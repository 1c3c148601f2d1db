// Package localapi serves the user of this machine: queries about calls on the service's socket, the pages of `bizra
// ui`, and decisions on pending approvals.
//
// Only programs of the same user, and of root, can connect. It evaluates no call: the governor does that.
package localapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"
)

const (
	stopTimeout = 2 * time.Second
	readTimeout = 10 * time.Second
)

// Serve serves HTTP until the context ends.
func Serve(ctx context.Context, l net.Listener, h http.Handler, log *slog.Logger) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	s := &http.Server{
		Handler:           h,
		ReadHeaderTimeout: readTimeout,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}

	closed := make(chan error, 1)
	context.AfterFunc(ctx, func() {
		within, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
		defer cancel()
		_ = s.Shutdown(within) // Close ends the requests that take longer
		closed <- s.Close()
	})

	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve HTTP on %v: %w", l.Addr(), err)
	}
	return <-closed
}
