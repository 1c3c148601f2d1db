package govern

import (
	"context"
	"os"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/internal/durable"
)

// Drain submits the outbox until the context ends, and queues the calls whose results are overdue. A service should
// run it. Drain calls report with an error when something fails, and with nil when it works again.
func (g *Governor) Drain(ctx context.Context, report func(error)) error {
	return g.home.Outbox().Serve(ctx, outbox.Callbacks{
		Tidy: func() {
			g.recorder.StoreLateDenials(ctx)
			g.recorder.StoreGaps(ctx)
			g.recorder.StoreOverdue(ctx, time.Now())
			g.tracker.ForgetIdle(ctx)
			g.deleteExpiredFiles()
			_ = g.home.Outbox().FollowErasures(ctx) // the status reports a fault
		},
		Report: report,
	})
}

// Flush tidies the home, and submits all records now; see [outbox.Outbox.Flush].
func (g *Governor) Flush(ctx context.Context) (submitted int, err error) {
	g.recorder.StoreLateDenials(ctx)
	g.recorder.StoreGaps(ctx)
	g.deleteExpiredFiles()
	submitted, err = g.home.Outbox().Flush(ctx)
	if err == nil {
		_ = g.home.Outbox().FollowErasures(ctx) // the next start tries again
	}
	return submitted, err
}

// deleteExpiredFiles deletes expired excerpts and local copies of approval requests, and the temporary files of killed
// processes.
func (g *Governor) deleteExpiredFiles() {
	approval.NewManager(g.home).DeleteExpiredCopies()
	injection.ExcerptsOf(g.home).ForgetExpired()

	for _, dir := range []string{"", "*", "waiting/*"} {
		for _, path := range g.home.Glob(dir, durable.TemporaryPrefix+"*") {
			if info, err := os.Lstat(path); err == nil && time.Since(info.ModTime()) > time.Hour {
				_ = os.RemoveAll(path) // the next sweep tries again
			}
		}
	}
}
