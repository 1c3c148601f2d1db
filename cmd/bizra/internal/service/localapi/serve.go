// Package localapi serves the local user's API: call queries on the service socket, the `bizra ui` pages, and decisions
// on pending approvals.
//
// Only processes running as the same user or root can connect. Calls are evaluated by the governor.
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
