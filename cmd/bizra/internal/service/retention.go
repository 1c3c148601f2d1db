package service

import (
	"context"
	"errors"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/retention"
)

const trimInterval = time.Hour

// retentionPeriod returns how long this machine keeps records. A setting that cannot be used deletes nothing.
func (s *Service) retentionPeriod() retention.Keep {
	keep, err := retention.ParseKeep(s.home.Config.Keep)
	if err == nil {
		err = keep.CheckArchive(s.home.Config.Archive)
	}
	if err != nil {
		s.cfg.Log.Warn("retaining all records: fix the retention setting with `bizra up --keep DURATION`", "error", err)
		return retention.All
	}
	return keep
}

// deleteOldRecords deletes the old records that no voter prunes. On a team's workstation, these include the calls in
// the index.
func (s *Service) deleteOldRecords(ctx context.Context, days int, hasTeam bool) error {
	for {
		err := homefile.PruneByDay(s.cfg.Dir.Path(outbox.DirRejected), days)
		if hasTeam {
			err = errors.Join(err, s.index.KeepDays(ctx, days))
		}
		if err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("failed to delete old calls", "error", err)
		}

		if err := periodic.Sleep(ctx, trimInterval); err != nil {
			return err
		}
	}
}
