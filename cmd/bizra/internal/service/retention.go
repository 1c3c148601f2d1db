package service

import (
	"context"
	"errors"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/sdk/go/operate"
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

// deleteOldRecords deletes the old records that no voter prunes: the texts in the log and the index, and on a team's
// workstation the calls in the index.
func (s *Service) deleteOldRecords(ctx context.Context, days int, hasTeam bool) error {
	firstKept := ""
	for {
		period, err := s.effectivePeriod(ctx, days, hasTeam)
		if err == nil {
			firstKept, err = calllog.Expire(ctx, s.index, s.home, period, firstKept)
		}
		if err == nil && hasTeam {
			err = s.index.KeepDays(ctx, days)
		}

		err = errors.Join(err, homefile.PruneByDay(s.cfg.Dir.Path(outbox.DirRejected), days))
		if err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("failed to delete old calls", "error", err)
		}

		if err := periodic.Sleep(ctx, trimInterval); err != nil {
			return err
		}
	}
}

// effectivePeriod returns the days for which texts stay. The machine's own region raises them to limits.history_days.
func (s *Service) effectivePeriod(ctx context.Context, days int, hasTeam bool) (int, error) {
	if hasTeam {
		return days, nil
	}

	region := s.home.Outbox().Connect()
	defer region.Close()
	doc, _, err := operate.ActiveDocument(ctx, region)
	if err != nil {
		return 0, err
	}
	return max(days, int(doc.Constitution.Limits.HistoryDays)), nil
}

const erasureInterval = 5 * time.Second

// eraseInIndex lets the index follow the erasures in the log, until the context ends.
func (s *Service) eraseInIndex(ctx context.Context) error {
	for failure := ""; ; {
		home, err := s.home.Current()
		if err == nil {
			err = calllog.EraseInIndex(ctx, s.index, home)
		}

		pause := erasureInterval
		if err != nil && ctx.Err() == nil {
			if err.Error() != failure {
				s.cfg.Log.Warn("erased texts remain in the call index; retrying within a minute", "error", err)
			}
			failure, pause = err.Error(), time.Minute
		}
		if err := periodic.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}
