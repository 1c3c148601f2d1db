package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// finalizer is a system whose operations become final some time after it has acknowledged them.
type finalizer interface {
	// awaitFinal waits until all operations of request n are final, and returns when the clients learned that. The
	// request must have been acknowledged in the current round.
	awaitFinal(ctx context.Context, n int) (time.Time, error)
}

// runToFinality is like [run], but the rate and the latencies end at finality instead of the acknowledgment.
func runToFinality(ctx context.Context, work load, submit ask, sys system) (measured, error) {
	ledger, ok := sys.(finalizer)
	if !ok {
		return measured{}, fmt.Errorf("%T does not report finality", sys)
	}

	awaitFinal := func(ctx context.Context, n int) (time.Time, error) {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		return ledger.awaitFinal(ctx, n)
	}

	sent := make([]time.Time, work.Requests)
	start := time.Now()
	_, err := run(ctx, work, func(ctx context.Context, client, n int) error {
		sent[n] = time.Now()
		err := submit(ctx, client, n)
		if err == nil && work.AwaitsFinality {
			_, err = awaitFinal(ctx, n)
		}
		return err
	})
	if err != nil {
		return measured{}, err
	}

	var total time.Duration
	took := make([]time.Duration, work.Requests)
	for n := range took {
		final, err := awaitFinal(ctx, n)
		if err != nil {
			return measured{}, fmt.Errorf("request %d of %q: %w", n, work.Name, err)
		}
		took[n] = final.Sub(sent[n])
		total = max(total, final.Sub(start))
	}
	return summarize(work, total, took), nil
}

// certificates records when each certificate of a region reached the clients. It is safe for concurrent use.
type certificates struct {
	mu      sync.Mutex
	sizes   []int64       // ascending
	times   []time.Time   // one for each size
	changed chan struct{} // closed and replaced at each certificate

	ended chan struct{} // closed when watch returns
	err   error         // why it returned
}

func newCertificates() *certificates {
	return &certificates{changed: make(chan struct{}), ended: make(chan struct{})}
}

// watch reads a voter's event stream until it fails or the context ends.
func (c *certificates) watch(ctx context.Context, voter *client.Client, region string) {
	defer close(c.ended)

	for event, err := range voter.Events(ctx, client.EventsFrom{Kinds: []string{wire.EventCertificate}}) {
		if err != nil {
			c.err = err
			return
		}
		if event.Certificate != nil && event.Certificate.Region == region {
			c.add(event.Certificate.Size)
		}
	}
}

func (c *certificates) add(size int64) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.sizes = append(c.sizes, size)
	c.times = append(c.times, time.Now())
	close(c.changed)
	c.changed = make(chan struct{})
}

// await returns the arrival time of the first certificate that covers a ledger entry.
func (c *certificates) await(ctx context.Context, index int64) (time.Time, error) {
	for {
		c.mu.Lock()
		first, _ := slices.BinarySearch(c.sizes, index+1)
		covering := c.times[first:]
		changed := c.changed
		c.mu.Unlock()

		if len(covering) > 0 {
			return covering[0], nil
		}

		select {
		case <-changed:
		case <-c.ended:
			return time.Time{}, fmt.Errorf("watch the certificates: %w", c.err)
		case <-ctx.Done():
			return time.Time{}, fmt.Errorf("wait for a certificate of entry %d: %w", index, ctx.Err())
		}
	}
}
