package outbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	fileWakeup        = "wakeup"               // FIFO by which other processes tell the service of new items
	hookSubmitTimeout = 100 * time.Millisecond // time that a hook may spend on submitting
	drainLockPoll     = 100 * time.Millisecond
	refreshInterval   = time.Minute
	pauseAfterError   = 10 * time.Second // after an error that does not come with a pause
)

// RulesRefreshed returns a channel that receives a value after [Outbox.Serve] has read the constitution. It is for one
// receiver.
func (o *Outbox) RulesRefreshed() <-chan struct{} { return o.refreshed }

// Callbacks are the functions by which [Outbox.Serve] notifies its service. None may be nil.
type Callbacks struct {
	Tidy   func()      // before each reading of the constitution, about once a minute
	Report func(error) // with an error when something fails, and with nil when it works again
}

// Serve submits the outbox until the context ends, and updates the home's copy of the constitution. Meanwhile, hooks
// submit nothing themselves. The error matches [durable.ErrBusy] if another process held the drain lock until the
// context ended.
func (o *Outbox) Serve(ctx context.Context, service Callbacks) error {
	return o.withSubmitter(ctx, drainLockPoll, false, func(sub *submitter) error {
		stop, err := homefile.Listen(o.settings.Path(fileWakeup), o.wake)
		if err != nil {
			return err
		}
		defer stop()

		o.Served.Store(true)
		defer o.Served.Store(false)

		sub.serve(ctx, service)
		return nil
	})
}

// withSubmitter calls use with a new submitter while it holds the drain lock. poll is passed to [durable.Lock].
func (o *Outbox) withSubmitter(ctx context.Context, poll time.Duration, force bool, use func(*submitter) error) error {
	lock, err := durable.Lock(ctx, o.settings.Path(LockDrain), poll)
	if err != nil {
		return err
	}
	defer lock.Close()

	sub := o.newSubmitter(force)
	defer sub.region.Close()
	return use(sub)
}

// roundInterval lets the calls of a busy agent share a request and its three syncs. The first call after a pause does
// not wait.
const roundInterval = 50 * time.Millisecond

// lazyInterval is the same for the items of [Outbox.SubmitSoon].
const lazyInterval = time.Second

// serve submits the outbox whenever there are new items, and when a pause ends.
func (sub *submitter) serve(ctx context.Context, service Callbacks) {
	sub.interval = roundInterval
	failed := false
	var nextRefresh time.Time
	for {
		var err error
		began := time.Now()
		sub.force = false
		if !time.Now().Before(nextRefresh) {
			service.Tidy()
			_ = sub.store.Scrub(ctx) // the next scrub tries again
			nextRefresh, err = sub.refreshRules(ctx)
		}

		if submitErr := sub.submitAll(ctx); submitErr != nil {
			err = submitErr
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil || failed {
			service.Report(err)
		}
		failed = err != nil

		sub.awaitItems(ctx, min(time.Until(nextRefresh), retryDelay(err)), began.Add(lazyInterval))
	}
}

// awaitItems blocks until there are new items, the pause has passed, or the context ends. Items of [Outbox.SubmitSoon]
// do not end the wait before lazyUntil.
func (o *Outbox) awaitItems(ctx context.Context, pause time.Duration, lazyUntil time.Time) {
	paused := time.After(pause)
	var due <-chan time.Time

	for {
		select {
		case <-o.wakeLazily:
			due = time.After(time.Until(lazyUntil))
			continue
		case <-due:
		case <-o.wake:
		case <-paused:
		case <-ctx.Done():
		}
		return
	}
}

// refreshRules fetches the constitution, and returns when to do so again. It forces the next submission if the region
// is back online or the constitution has changed.
func (sub *submitter) refreshRules(ctx context.Context) (next time.Time, err error) {
	policy, err := sub.settings.Refresh(ctx)
	wait, backOnline := sub.pace.RecordRefresh(err)
	if err == nil {
		// A new constitution may have lifted the limit that records wait for.
		changed := sub.policy != nil && sub.policy.Hash != policy.Hash
		sub.force = backOnline || changed
		sub.policy = policy
		periodic.Wake(sub.refreshed)
		return time.Now().Add(wait), nil
	}

	// A workstation is often offline, and then its tunnel responds with a problem. The stored rules stay active.
	if _, isProblem := errors.AsType[*wire.Problem](err); isProblem && sub.policy != nil {
		return time.Now().Add(wait), nil
	}
	return time.Now().Add(pauseUnreachable), err
}

// retryDelay returns how long the service waits after a submission that returned err. A new item ends the wait.
func retryDelay(err error) time.Duration {
	if err == nil {
		return refreshInterval
	}
	if paused, ok := errors.AsType[*pausedError](err); ok {
		return time.Until(paused.until)
	}
	return pauseAfterError
}

// wakeService wakes a service in another process. Without a service it does nothing.
func (o *Outbox) wakeService() { homefile.Wake(o.settings.Path(fileWakeup)) }

// SubmitNow wakes the service. Without a service, it submits what it can in a short time. It is no error if items are
// left; `bizra status --verbose` shows them.
func (o *Outbox) SubmitNow(ctx context.Context) error { return o.submitWithin(ctx, o.SubmitTimeout) }

// SubmitSoon is [Outbox.SubmitNow] for the record of a read. If this process is the service, such records begin at most
// one round each [lazyInterval], because a round costs about as much as the rest of a call.
func (o *Outbox) SubmitSoon(ctx context.Context) error {
	if !o.Served.Load() {
		return o.SubmitNow(ctx)
	}

	periodic.Wake(o.wakeLazily)
	return nil
}

// submitWithin wakes the service, or submits items for at most limit if there is none. Remaining items are not an
// error.
func (o *Outbox) submitWithin(ctx context.Context, limit time.Duration) error {
	if o.Served.Load() {
		periodic.Wake(o.wake)
		return nil
	}
	if o.settings.IsLocal() { // there is no region yet
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	err := o.withSubmitter(ctx, 0, false, func(sub *submitter) error {
		sub.itemsMax = hookItemsMax
		err := sub.submitAll(ctx)
		// Scrub only if the store may hold traces of attachments, which the region may erase later.
		if err == nil && (sub.hadAttachments || o.settings.Config.Record == settings.RecordFull) {
			_ = o.store.Scrub(ctx) // the next scrub tries again
		}
		return err
	})

	switch {
	case errors.Is(err, durable.ErrBusy): // another process is submitting
		o.wakeService()
	case !errors.Is(err, ErrUndecided) && ctx.Err() == nil:
		return err
	}
	return nil
}

// Flush submits everything in the outbox now, and returns the number of records. If a service or another process is
// doing this, Flush waits until the outbox is empty, and returns 0. If that process exits first, Flush takes over.
// The error matches [ErrUndecided] if the region does not take all records now.
func (o *Outbox) Flush(ctx context.Context) (submitted int, err error) {
	o.wakeService()
	for {
		err = o.withSubmitter(ctx, 0, true, func(sub *submitter) error {
			err := sub.submitAll(ctx)
			submitted = sub.submitted
			_ = o.store.Scrub(ctx) // the next scrub tries again
			return err
		})
		if err == nil {
			return submitted, nil
		}

		left, countErr := o.Len()
		if !errors.Is(err, durable.ErrBusy) {
			return submitted, errors.Join(NotSubmittedError(left, err), countErr)
		}
		if countErr != nil || left == 0 {
			return 0, countErr
		}
		if err := periodic.Sleep(ctx, drainLockPoll); err != nil {
			return 0, NotSubmittedError(left, fmt.Errorf("%w: %w", durable.ErrBusy, err))
		}
	}
}
