package progress

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestWithTimeout_ExtendsDeadlineOnProgress(t *testing.T) {
	const limit = 5 * time.Second
	for name, c := range map[string]struct {
		bytesPerSecond, seconds int
		earliest, latest        time.Duration // when the limit ends
	}{
		"a trickle":                   {100, 60, limit, limit},
		"half of the slowest link":    {BytesPerSecondMin / 2, 60, limit, 2 * limit},
		"the slowest link":            {BytesPerSecondMin, 60, time.Minute, time.Minute + limit},
		"a fast link that then stops": {100 * BytesPerSecondMin, 2, limit, limit + 2*time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			outer, cancelOuter := WithTimeout(t.Context(), limit)
			defer cancelOuter()
			ctx, cancel := WithTimeout(outer, 3*limit)
			defer cancel()

			link := ctx.Reader(bytes.NewReader(make([]byte, c.bytesPerSecond*c.seconds)))
			for ctx.Err() == nil {
				select {
				case <-time.After(time.Second):
					_, _ = io.CopyN(io.Discard, link, int64(c.bytesPerSecond))
				case <-ctx.Done():
				}
			}

			took := time.Since(began)
			if took < c.earliest || took > c.latest || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
				t.Errorf("%s: %v after %v, want a timeout after %v to %v", name, ctx.Err(), took, c.earliest, c.latest)
			}
		})
	}
}
