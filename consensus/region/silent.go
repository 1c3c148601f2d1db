package region

import (
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
)

const (
	silentAfter        = 2 * time.Second  // until a voter that does not respond is logged
	silentReminder     = 10 * time.Minute // between messages about the same voter
	heartbeatEventsMax = 64               // queued events; further ones are dropped
)

// silentVoters logs when a voter stops answering this leader and when it answers again. Raft itself logs an error for
// each failed message; see [isNoise].
type silentVoters struct {
	logger *slog.Logger
	name   func(raft.ServerID) string
	voters map[raft.ServerID]silence // cleared when leadership changes
}

type silence struct{ since, logged time.Time }

// heartbeatEvents returns an event for each failed heartbeat and for the first successful one after that.
func heartbeatEvents(r *raft.Raft) (events <-chan raft.Observation, stop func()) {
	c := make(chan raft.Observation, heartbeatEventsMax)
	o := raft.NewObserver(c, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
			return true
		}
		return false
	})
	r.RegisterObserver(o)
	return c, func() { r.DeregisterObserver(o) }
}

func (s *silentVoters) observed(event any) {
	now := time.Now()
	switch e := event.(type) {
	case raft.FailedHeartbeatObservation:
		v, known := s.voters[e.PeerID]
		if !known {
			v.since = now
		}

		away := now.Sub(v.since)
		switch {
		case v.logged.IsZero() && away >= silentAfter:
			v.logged = now
			s.logger.Warn("voter is not responding. The region stays available while a majority of voters "+
				"respond; restart this voter, or replace it if its disk is lost",
				"voter", s.name(e.PeerID))
		case !v.logged.IsZero() && now.Sub(v.logged) >= silentReminder:
			v.logged = now
			s.logger.Warn("voter is still not responding", "voter", s.name(e.PeerID), "for", away.Round(time.Second))
		}

		s.voters[e.PeerID] = v
	case raft.ResumedHeartbeatObservation:
		if v := s.voters[e.PeerID]; !v.logged.IsZero() {
			s.logger.Info("voter is responding again",
				"voter", s.name(e.PeerID), "after", now.Sub(v.since).Round(time.Second))
		}
		delete(s.voters, e.PeerID)
	}
}
