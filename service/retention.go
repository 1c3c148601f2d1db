package service

import (
	"context"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/retention"
)

const trimInterval = time.Hour

// keep returns how long this machine keeps records. A setting that cannot be used deletes nothing.
func (s *Service) keep() retention.Keep {
	keep, err := retention.ParseKeep(s.governor.Config.Keep)
	if err == nil {
		err = keep.CheckArchive(s.governor.Config.Archive)
	}
	if err != nil {
		s.cfg.Log.Warn("all records are kept: correct the setting with `bizra up --keep`", "error", err)
		return retention.All
	}
	return keep
}

// trimIndex deletes the old calls of a team's laptop, which has no ledger that could say where to cut.
func (s *Service) trimIndex(ctx context.Context, days int) error {
	for {
		if err := s.index.KeepDays(ctx, days); err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("cannot delete old calls from the index", "error", err)
		}
		if err := periodic.Sleep(ctx, trimInterval); err != nil {
			return err
		}
	}
}
