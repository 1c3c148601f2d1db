// Package progress provides transfer timeouts that extend as data is transferred. With a fixed timeout, a large message
// on a slow link would fail on every retry.
//
// A transfer that sustains [BytesPerSecondMin] never times out, while one that only trickles data does. Messages of up
// to 16 KiB use the base timeout.
package progress

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"
)

// BytesPerSecondMin is the speed of the slowest link that bizra supports: 128 kbit/s.
const BytesPerSecondMin = 16 << 10

// Allowance returns the time that a message of this size gets in addition to its plain limit. A sender adds it at
// once, because buffers hide from it how much has arrived.
func Allowance(bytes int) time.Duration {
	beyondFirstSecond := max(0, bytes-BytesPerSecondMin)
	return time.Duration(beyondFirstSecond) * (time.Second / BytesPerSecondMin)
}

// Reader returns a reader that calls earn whenever the bytes read so far have a larger [Allowance], with the increase.
func Reader(r io.Reader, earn func(time.Duration)) io.Reader { return &reader{from: r, earn: earn} }

type reader struct {
	from  io.Reader
	earn  func(time.Duration)
	bytes int
}

func (r *reader) Read(b []byte) (int, error) {
	n, err := r.from.Read(b)
	earned := Allowance(r.bytes+n) - Allowance(r.bytes)
	r.bytes += n
	if earned > 0 {
		r.earn(earned)
	}
	return n, err
}

// pieceBytes is the first window of a libp2p stream. Flow control may hide smaller progress from a sender.
const pieceBytes = 256 << 10

// Writer returns a writer that writes in pieces, and calls allow with the [Allowance] of each before it. A peer that
// reads nothing so gets the time for one piece, and not that for the whole message.
func Writer(w io.Writer, allow func(time.Duration)) io.Writer { return writer{to: w, allow: allow} }

type writer struct {
	to    io.Writer
	allow func(time.Duration)
}

func (w writer) Write(b []byte) (written int, _ error) {
	for piece := range slices.Chunk(b, pieceBytes) {
		w.allow(Allowance(min(len(b), pieceBytes))) // a short last piece may wait for the one before
		n, err := w.to.Write(piece)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// Timer is a time limit that progress postpones. It is safe for concurrent use.
type Timer struct {
	limit time.Duration
	timer *time.Timer
	outer *Timer // of an enclosing context, which gains the same time; may be nil

	mu sync.Mutex
	at time.Time
}

// afterFunc calls expired after a limit, unless the timer is postponed or stopped.
func afterFunc(limit time.Duration, expired func()) *Timer {
	return &Timer{limit: limit, timer: time.AfterFunc(limit, expired), at: time.Now().Add(limit)}
}

// Stop stops the timer. It returns false if it has expired.
func (t *Timer) Stop() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.timer.Stop()
}

// Sending adds the [Allowance] of a message.
func (t *Timer) Sending(bytes int) {
	earned := Allowance(bytes)
	for each := t; each != nil && earned > 0; each = each.outer {
		each.postpone(func(left time.Duration) time.Duration { return left + earned })
	}
}

// Reader returns a reader whose progress postpones the timer. A fast start earns no credit: if the bytes stop, the
// timer expires within its plain limit.
func (t *Timer) Reader(r io.Reader) io.Reader {
	return Reader(r, func(earned time.Duration) {
		for each := t; each != nil; each = each.outer {
			each.postpone(func(left time.Duration) time.Duration { return min(left+earned, each.limit) })
		}
	})
}

func (t *Timer) postpone(change func(left time.Duration) time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if running := t.timer.Stop(); running {
		left := change(time.Until(t.at))
		t.at = time.Now().Add(left)
		t.timer.Reset(left)
	}
}

// Context is a context with a [Timer].
type Context struct {
	context.Context
	*Timer
}

type timerKey struct{}

// WithTimeout is like [context.WithTimeout], but progress postpones the limit, and that of each enclosing Context.
// An ordinary deadline of the parent stays.
func WithTimeout(parent context.Context, limit time.Duration) (*Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	timer := afterFunc(limit, func() { cancel(context.DeadlineExceeded) })
	timer.outer, _ = parent.Value(timerKey{}).(*Timer)

	return &Context{Context: ctx, Timer: timer}, func() {
		timer.Stop()
		cancel(nil)
	}
}

// Sending adds the [Allowance] of a message to each limit of [WithTimeout] that a context has.
func Sending(ctx context.Context, bytes int) {
	if timer, limited := ctx.Value(timerKey{}).(*Timer); limited {
		timer.Sending(bytes)
	}
}

// Err implements [context.Context]. It returns [context.DeadlineExceeded] after the limit.
func (c *Context) Err() error {
	err := c.Context.Err()
	if err != nil && errors.Is(context.Cause(c.Context), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}

// Value implements [context.Context].
func (c *Context) Value(key any) any {
	if key == (timerKey{}) {
		return c.Timer
	}
	return c.Context.Value(key)
}
