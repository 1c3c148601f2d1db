// Package otlp exports indexed calls as OpenTelemetry logs (OTLP/HTTP), for example to a collector in front of a SIEM.
// It also exports proof traces.
//
// Each call is delivered at least once, a few seconds after it occurs, and again when it changes, such as on a result
// or approval. The index tracks what the receiver has accepted, so restarts and outages lose no calls. A slow receiver
// does not block anything else.
package otlp

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	resource "go.opentelemetry.io/proto/slim/otlp/resource/v1"

	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/storage/callindex"
)

const (
	// interval is the time between checks for new calls. A call is sent when it has not changed for this time, so most
	// have a result.
	interval = 5 * time.Second
	batchMax = 512 // calls in one request
	pauseMax = time.Minute

	// faultsMax is how often a call must get status 500 right after another one was accepted, before it is dropped. A
	// receiver that fails at random loses no call, and one that a call always crashes does not block the others.
	faultsMax = 100
)

// Config configures an [Exporter] or a [TraceExporter].
type Config struct {
	Receiver Receiver
	Region   string // region of the ledger
	Node     string // name of the node; "" for a machine of agents
	Version  string // program version
	Log      *slog.Logger
	Metrics  prometheus.Registerer // may be nil

	// Update updates the index before each check for new calls. It may be nil if something else does that.
	Update func(context.Context) error
}

// resource describes the sender.
func (c *Config) resource() *resource.Resource {
	var about attributes
	about.add("service.name", "bizra")
	about.add("service.version", c.Version)
	about.add("service.instance.id", c.Node)
	about.add("bizra.region", c.Region)
	return &resource.Resource{Attributes: about}
}

// Exporter sends the calls in an index.
type Exporter struct {
	cfg      Config
	index    *callindex.Index
	to       *sender
	interval time.Duration
	batch    int // calls in the next request; smaller after the receiver has refused some

	suspect, faults int64 // the number of the call that has last got status 500, and how often; see [faultsMax]

	sent, refused prometheus.Counter
}

// New returns an exporter, and makes the index list the calls to send.
func New(ctx context.Context, x *callindex.Index, cfg Config) (*Exporter, error) {
	to, err := newSender(cfg.Receiver, logsPath, cfg.Version)
	if err != nil {
		return nil, err
	}
	if err := x.TrackUnsent(ctx); err != nil {
		return nil, err
	}

	m := instrument.New(cfg.Metrics, "bizra_otlp", nil)
	m.GaugeFunc("calls_waiting", "Number of calls waiting to be exported, or -1 if the index cannot be read.",
		func() float64 {
			n, err := x.CountUnsent(context.Background())
			if err != nil {
				return -1
			}
			return float64(n)
		})

	return &Exporter{
		cfg: cfg, index: x, to: to, interval: interval, batch: batchMax,
		sent:    m.Counter("records_sent_total", "Log records accepted by the receiver."),
		refused: m.Counter("records_refused_total", "Log records permanently rejected by the receiver."),
	}, nil
}

// Run sends calls until the context ends.
func (e *Exporter) Run(ctx context.Context) {
	defer e.to.client.CloseIdleConnections()

	failures := 0
	last := ""
	for ctx.Err() == nil {
		pause := e.interval
		more, err := e.export(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			pause = e.backoffAfter(err, failures)
			failures++
			if text := err.Error(); text != last {
				last = text
				e.cfg.Log.Warn("cannot export to the log receiver; calls are queued", "error", err)
			}
		default:
			if failures > 0 {
				e.cfg.Log.Info("the log receiver is accepting calls again")
			}
			failures = 0
			last = ""
			if more {
				continue
			}
		}

		_ = periodic.Sleep(ctx, pause) // the loop checks the context
	}
}

// backoffAfter returns the pause after an error. It is what the receiver asks for, otherwise it doubles each time.
func (e *Exporter) backoffAfter(err error, failures int) time.Duration {
	if busy, ok := errors.AsType[*busyError](err); ok && busy.retryAfter > 0 {
		return busy.retryAfter
	}
	pause := min(e.interval<<min(failures, 10), pauseMax)
	return pause/2 + periodic.Jitter(pause/2)
}

// export sends one batch. It reports whether there are more.
func (e *Exporter) export(ctx context.Context) (more bool, err error) {
	if e.cfg.Update != nil {
		if err := e.cfg.Update(ctx); err != nil {
			return false, err
		}
	}

	calls, err := e.index.ListUnsent(ctx, false, e.interval, e.batch)
	if err != nil || len(calls) == 0 {
		return false, err
	}

	err = e.send(ctx, calls)
	if errors.Is(err, errRefused) {
		if len(calls) > 1 { // the reason may be one of the calls, or the size of the request
			e.batch = max(len(calls)/8, 1)
			return true, nil
		}
		return true, e.dropRefusedCall(ctx, calls[0], err)
	}

	if err != nil {
		return false, err
	}

	more = len(calls) == e.batch
	e.batch = min(e.batch*2, batchMax)
	return more, e.index.MarkSent(ctx, calls)
}

// dropRefusedCall removes a call from the list if the receiver refuses it but accepts another one. If it refuses both,
// the problem may be the receiver, and the call must wait.
func (e *Exporter) dropRefusedCall(ctx context.Context, refused callindex.Unsent, reason error) error {
	others, err := e.index.ListUnsent(ctx, true, e.interval, 1)
	if err != nil {
		return err
	}
	if len(others) == 0 || others[0].Number == refused.Number {
		return reason
	}
	if err := e.send(ctx, others); err != nil {
		return err
	}
	if err := e.index.MarkSent(ctx, others); err != nil {
		return err
	}

	if e.suspect != refused.Number {
		e.suspect, e.faults = refused.Number, 0
	}

	one := []callindex.Unsent{refused}
	switch err := e.send(ctx, one); { // the receiver may have recovered meanwhile
	case errors.Is(err, errFault) && e.faults < faultsMax:
		e.faults++
		return nil
	case errors.Is(err, errRefused):
		e.refused.Inc()
		e.cfg.Log.Warn("the log receiver rejected a call; it will not be retried", "call", refused.ID, "error", err)
	case err != nil:
		return err
	}

	return e.index.MarkSent(ctx, one)
}
