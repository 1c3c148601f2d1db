package connect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/p2p"
)

func TestRetryWhileCrowded_WaitsOnlyForWhatMayPass(t *testing.T) {
	always := func(err error) func(time.Duration) error { return func(time.Duration) error { return err } }
	crowdedThenSilent := func(elapsed time.Duration) error {
		if elapsed < 20*time.Second {
			return io.EOF
		}
		return context.DeadlineExceeded
	}

	for name, c := range map[string]struct {
		limit   patience
		failure func(elapsed time.Duration) error
		want    time.Duration // until it gives up, give or take one pause
	}{
		"closed before the handshake": {joinPatience(), always(fmt.Errorf("dial: %w", io.EOF)), time.Minute},
		"reset":                       {joinPatience(), always(syscall.ECONNRESET), time.Minute},
		"busy":                        {attemptPatience(), always(p2p.ErrBusy), 5 * time.Second},
		"port closed":                 {joinPatience(), always(syscall.ECONNREFUSED), 0},
		"access revoked":              {joinPatience(), always(p2p.ErrAccessRevoked), 0},
		"silent during a join":        {joinPatience(), always(context.DeadlineExceeded), 15 * time.Second},
		"silent during a request":     {attemptPatience(), always(context.DeadlineExceeded), 0},
		"crowded, and then silent":    {joinPatience(), crowdedThenSilent, 35 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			_, err := retryWhileCrowded(t.Context(), c.limit, func(context.Context) (int, error) {
				return 0, c.failure(time.Since(began))
			})

			took := time.Since(began)
			if (took - c.want).Abs() > min(c.want, 2*retryPause) {
				t.Errorf("%s: gave up after %v, want %v", name, took, c.want)
			}
			if want := c.failure(took); !errors.Is(err, want) {
				t.Errorf("%s: returned %v, want %v", name, err, want)
			}
		})
	}
}
