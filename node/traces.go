package node

import (
	"context"

	"github.com/bizra/bizra/activity/otlp"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/trace"
)

func (n *Node) startTraces() error {
	if n.traces == nil {
		return nil
	}
	exporter, err := otlp.NewTraceExporter(n.traces, otlp.Config{Metrics: n.registry, Receiver: n.cfg.Traces, Region: n.home.Identity.Region, Node: n.home.Identity.Name, Version: n.cfg.Version, Log: n.log})
	if err != nil {
		return err
	}
	n.tracker = trace.NewTracker(n.traces)
	n.workers.Go(func() { exporter.Run(n.ctx) })
	n.workers.Go(func() { n.tracker.Run(n.ctx, n.feed.Changed, n.sealedSize, n.certifiedSize) })
	return nil
}

// trackTrace continues the trace of a request, if it has one, until its entries are certified.
func (n *Node) trackTrace(ctx context.Context, outcomes []submit.Decided) {
	if n.tracker == nil {
		return
	}
	last := int64(-1)
	for i := range outcomes {
		if r := &outcomes[i].Receipt; outcomes[i].Reject == nil && r.HasEntry && !r.Repeated {
			last = max(last, r.Index)
		}
	}
	if last >= 0 {
		n.tracker.Add(trace.From(ctx), last)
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
