package trace

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	oteltrace "go.opentelemetry.io/otel/trace"

	"github.com/bizra/bizra/internal/periodic"
)

const (
	waitingMax    = 1024             // traced proofs that can wait for a certificate
	waitMax       = 10 * time.Minute // then the trace ends without a certificate
	checkInterval = 10 * time.Second // longest time between two checks
)

// Tracker records the steps "seal" and "certify", which happen after the client has its receipt.
type Tracker struct {
	record *Recorder
	added  chan struct{} // capacity 1

	mu      sync.Mutex
	waiting []*waitingEntry
}

// waitingEntry is the last entry of a traced request.
type waitingEntry struct {
	step   oteltrace.SpanContext
	index  int64
	since  time.Time // time of the entry, later time of its seal
	sealed bool
}

// NewTracker returns a tracker that records its steps in r.
func NewTracker(r *Recorder) *Tracker { return &Tracker{record: r, added: make(chan struct{}, 1)} }

// Add continues a trace until the ledger entry with this index is certified. It does not block.
func (t *Tracker) Add(step oteltrace.SpanContext, index int64) {
	if !step.IsValid() {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if len(t.waiting) >= waitingMax {
		t.record.Dropped.Add(1)
		return
	}

	t.waiting = append(t.waiting, &waitingEntry{step: step, index: index, since: time.Now()})
	periodic.Wake(t.added)
}

// Run checks the waiting traces until ctx ends. changed returns a channel that is closed when the ledger changes.
// sealed and certified return how many of its entries are sealed and certified.
func (t *Tracker) Run(ctx context.Context, changed func() <-chan struct{}, sealed, certified func() int64) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()

	for {
		change := changed()
		if !t.check(time.Now(), sealed, certified) {
			change = nil // the next traced proof wakes this loop
		}

		select {
		case <-change:
		case <-t.added:
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// check records spans that have ended, and reports whether traces still wait.
func (t *Tracker) check(now time.Time, sealed, certified func() int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if len(t.waiting) == 0 {
		return false
	}

	checkpoints := sealed()
	certificates := certified()
	t.waiting = slices.DeleteFunc(t.waiting, func(e *waitingEntry) bool {
		if !e.sealed && e.index < max(checkpoints, certificates) {
			t.record.Step(e.step, "seal", e.since, now)
			e.since = now
			e.sealed = true
		}

		name := "seal"
		if e.sealed {
			name = "certify"
		}

		switch {
		case e.index < certificates:
			t.record.Step(e.step, name, e.since, now)
			return true
		case now.Sub(e.since) > waitMax:
			span := t.record.Begin(e.step, name, oteltrace.WithTimestamp(e.since))
			End(span, errors.New("timed out after "+waitMax.String()))
			return true
		}

		return false
	})

	return len(t.waiting) > 0
}
