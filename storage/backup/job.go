package backup

import (
	"context"
	"errors"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/go/client"
)

// Job keeps a backup up to date.
type Job struct {
	Config // Source and Stale are set from Client
	Client *client.Client
	// Note receives remarks for the operator. It may be nil.
	Note func(format string, args ...any)
}

// Run is [Run], but it also tells the node about a complete backup, so that its metrics show it.
func (j *Job) Run(ctx context.Context) (Report, error) {
	cfg := j.Config
	cfg.Source = j.Client
	cfg.Stale = j.Client.Stale()

	r, err := Run(ctx, cfg)
	if err == nil && r.Err() == nil {
		if err := j.Client.ReportBackup(ctx, cfg.Token); err != nil && j.Note != nil {
			j.Note("failed to record this backup in the node's metrics: %v", err)
		}
	}

	return r, err
}

// Repeat calls run at once and after each interval, until the context ends. It stops at a [IsPermanent] error, and
// passes other errors to failed. The first run may only be incomplete, since any other failure of it suggests a wrong
// option.
func Repeat(ctx context.Context, interval time.Duration, run func() error, failed func(error)) error {
	if err := run(); err != nil && !errors.Is(err, ErrIncomplete) {
		return err
	}

	for periodic.Sleep(ctx, interval) == nil {
		err := run()
		if IsPermanent(err) {
			return err
		}
		if err != nil && ctx.Err() == nil {
			failed(err)
		}
	}

	return nil
}
