package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/activity/otlp"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/trace"
)

const (
	tracedMax        = 1024             // traced proofs that can wait for a certificate
	tracedWithin     = 10 * time.Minute // then the trace ends without a certificate
	tracesCheckEvery = 10 * time.Second // longest time between two checks
)

// traces follows traced proofs until they have certificates. The methods of a nil *traces do nothing.
type traces struct {
	record trace.Recorder
	more   chan struct{} // capacity 1

	mu      sync.Mutex
	waiting []*tracedEntry
}

// tracedEntry is the last entry of a traced request.
type tracedEntry struct {
	step   trace.Context
	index  int64
	since  time.Time // time of the entry, later time of its seal
	sealed bool
}

func newTraces() *traces { return &traces{more: make(chan struct{}, 1)} }

func (t *traces) recorder() *trace.Recorder {
	if t == nil {
		return nil
	}
	return &t.record
}

func (n *Node) startTraces() error {
	if n.traces == nil {
		return nil
	}
	exporter, err := otlp.NewTraceExporter(&n.traces.record, otlp.Config{Metrics: n.registry, Receiver: n.cfg.Traces, Region: n.home.Identity.Region, Node: n.home.Identity.Name, Version: n.cfg.Version, Log: n.log})
	if err != nil {
		return err
	}
	n.workers.Go(func() { exporter.Run(n.ctx) })
	n.workers.Go(n.followTraces)
	return nil
}

// await makes the traces of these proofs continue until their seal and certificate. It does not block.
func (t *traces) await(ctx context.Context, outcomes []submit.Decided) {
	if t == nil {
		return
	}
	step := trace.From(ctx)
	last := int64(-1)
	for i := range outcomes {
		if r := &outcomes[i].Receipt; outcomes[i].Reject == nil && r.HasEntry && !r.Repeated {
			last = max(last, r.Index)
		}
	}
	if step.IsZero() || last < 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.waiting) >= tracedMax {
		t.record.Dropped.Add(1)
		return
	}
	t.waiting = append(t.waiting, &tracedEntry{step: step, index: last, since: time.Now()})
	periodic.Wake(t.more)
}

// followTraces checks the waiting traces when the ledger changes.
func (n *Node) followTraces() {
	tick := time.NewTicker(tracesCheckEvery)
	defer tick.Stop()
	for {
		changed := n.feed.Changed()
		if !n.traces.look(time.Now(), n.sealedSize, n.certifiedSize) {
			changed = nil // the next traced proof wakes this loop
		}
		select {
		case <-changed:
		case <-n.traces.more:
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
	}
}

// sealedSize returns the number of sealed entries, or 0 if it cannot be read.
func (n *Node) sealedSize() int64 {
	seal, err := fsm.Query(n.state, (*fsm.View).LastSeal)
	if err != nil || seal == nil {
		return 0
	}
	return seal.Size
}

// look records spans that have ended, and reports whether traces still wait.
func (t *traces) look(now time.Time, sealed, certified func() int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.waiting) == 0 {
		return false
	}
	seals, certificates := sealed(), certified()
	t.waiting = slices.DeleteFunc(t.waiting, func(e *tracedEntry) bool {
		if !e.sealed && e.index < max(seals, certificates) {
			t.record.Step(e.step, "seal", e.since, now)
			e.since, e.sealed = now, true
		}
		name := "seal"
		if e.sealed {
			name = "certify"
		}
		switch {
		case e.index < certificates:
			t.record.Step(e.step, name, e.since, now)
			return true
		case now.Sub(e.since) > tracedWithin:
			s := trace.Begin(e.step, name)
			s.Begin = e.since
			t.record.End(s, errors.New("not done within "+tracedWithin.String()))
			return true
		}
		return false
	})
	return len(t.waiting) > 0
}
