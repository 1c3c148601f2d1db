package govern

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/go/client"
)

const (
	fileWakeup    = "wakeup"               // FIFO by which other processes tell the service of new items
	hookDrainFor  = 100 * time.Millisecond // time that a hook may spend on submitting
	drainLockPoll = 100 * time.Millisecond
	refreshEvery  = time.Minute
	pauseFault    = 10 * time.Second // after any other error
)

// Drain submits the outbox until the context ends, and updates the home's copy of the constitution. A service should
// run it. Meanwhile, hooks submit nothing themselves. Drain calls report with an error when something fails, and with
// nil when it works again.
func (g *Governor) Drain(ctx context.Context, report func(error)) error {
	return g.drain(ctx, drainLockPoll, false, func(d *submitter) error {
		wakeup, err := g.openWakeup()
		if err != nil {
			return err
		}

		var listener sync.WaitGroup
		defer listener.Wait()

		listener.Go(func() { listen(wakeup, g.outbox.wake) })
		refreshed := make(chan struct{}, 1)
		listener.Go(func() { g.followSpending(ctx, d.region, refreshed) })
		g.outbox.served.Store(true)
		defer g.outbox.served.Store(false)

		d.serve(ctx, refreshed, report)
		return wakeup.Close() // this ends listen
	})
}

// drain calls use with a submitter, and holds the drain lock meanwhile. poll is that of [acquire].
func (g *Governor) drain(ctx context.Context, poll time.Duration, force bool, use func(*submitter) error) error {
	l, err := acquire(ctx, g.path(lockDrain), poll)
	if err != nil {
		return err
	}
	defer l.Close()
	d := g.newSubmitter(force)
	defer d.region.Close()
	return use(d)
}

// roundInterval lets the calls of a busy agent share a request and its three syncs. The first call after a pause does
// not wait.
const roundInterval = 50 * time.Millisecond

// serve submits the outbox whenever there are new items, and when a pause ends. It signals refreshed after each reading
// of the constitution.
func (d *submitter) serve(ctx context.Context, refreshed chan<- struct{}, report func(error)) {
	d.interval = roundInterval
	failed := false
	refresh := time.Time{}
	for {
		var err error
		d.force = false
		if !time.Now().Before(refresh) {
			d.endAbandoned(ctx)
			d.recordOverdue(ctx, time.Now())
			d.tidy(ctx)
			var p *Policy
			p, err = d.Refresh(ctx)
			wait, back := d.pace.Refreshed(err)
			refresh = time.Now().Add(wait)
			if err == nil {
				d.force = back || d.policy != nil && d.policy.Hash != p.Hash // a new constitution may have lifted the limit that records wait for
				d.policy = p
				periodic.Wake(refreshed)
			} else if _, answered := errors.AsType[*client.Problem](err); answered && d.policy != nil {
				err = nil // the copy stays in force, and a laptop is often offline
			} else {
				refresh = time.Now().Add(pauseUnreachable)
			}
		}

		if derr := d.submitAll(ctx); derr != nil {
			err = derr
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil || failed {
			report(err)
		}

		failed = err != nil
		select {
		case <-ctx.Done():
		case <-d.outbox.wake:
		case <-time.After(min(time.Until(refresh), pauseOf(err))):
		}
	}
}

// tidy deletes unfinished files. If no item waits, it also deletes the finished ones, which may have the texts of
// calls.
func (d *submitter) tidy(ctx context.Context) {
	d.sweep()
	_ = d.compactIf(ctx, (*backlog).spent) // the next one tries again
}

// pauseOf returns how long to wait after an error. A new item ends the wait.
func pauseOf(err error) time.Duration {
	if err == nil {
		return refreshEvery
	}
	if paused, ok := errors.AsType[*pausedError](err); ok {
		return time.Until(paused.until)
	}
	return pauseFault
}

// openWakeup opens the FIFO. It opens it for writing too, so that reading never returns EOF.
func (g *Governor) openWakeup() (*os.File, error) {
	path := g.path(fileWakeup)
	if err := syscall.Mkfifo(path, fileMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("make %s: %w", path, err)
	}
	f, err := os.OpenFile(path, os.O_RDWR|syscall.O_NONBLOCK, fileMode) //nolint:gosec // a file of the home
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return f, nil
}

// listen signals wake whenever a hook writes to the FIFO, until that is closed.
func listen(fifo *os.File, wake chan<- struct{}) {
	buffer := make([]byte, 512)
	for {
		if _, err := fifo.Read(buffer); err != nil {
			return
		}
		periodic.Wake(wake)
	}
}

// wakeService wakes a service in another process. Without a service it does nothing.
func (g *Governor) wakeService() {
	f, err := os.OpenFile(g.path(fileWakeup), os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return
	}
	_, _ = f.Write([]byte{1}) // if the FIFO is full, the service has enough signals
	_ = f.Close()
}

// submitNow wakes the service. Without a service, it submits what it can in a short time.
func (g *Governor) submitNow(ctx context.Context) error {
	if g.outbox.served.Load() {
		periodic.Wake(g.outbox.wake)
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, g.submitFor)
	defer cancel()

	err := g.drain(ctx, 0, false, func(d *submitter) error {
		d.itemsMax = hookItemsMax
		err := d.submitAll(ctx)
		if err == nil && g.Config.Record == RecordFull {
			d.tidy(ctx)
		}
		return err
	})

	switch {
	case errors.Is(err, errBusy):
		g.wakeService()
	case !errors.Is(err, errLater) && ctx.Err() == nil:
		return err
	}

	return nil // `bizra hook status` shows waiting items
}

// Flush submits everything in the outbox now, and returns the number of records. If a service or another process is
// doing this, Flush waits until the outbox is empty, and returns 0. If that process exits first, Flush takes over.
func (g *Governor) Flush(ctx context.Context) (submitted int, err error) {
	for first := true; ; first = false {
		err = g.drain(ctx, 0, true, func(d *submitter) error {
			defer d.tidy(ctx)
			err := d.submitAll(ctx)
			submitted = d.done
			if err != nil {
				left, lerr := g.unsent()
				return errors.Join(fmt.Errorf("%d records are not submitted: %w", left, err), lerr)
			}
			return nil
		})
		if !errors.Is(err, errBusy) {
			return submitted, err
		}
		if first {
			g.wakeService()
		}

		items, err := g.unsent()
		if err != nil || items == 0 {
			return 0, err
		}
		if err := periodic.Sleep(ctx, drainLockPoll); err != nil {
			return 0, fmt.Errorf("%d records are not submitted yet: %w: %w", items, errBusy, err)
		}
	}
}
