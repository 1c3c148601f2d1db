package region

import (
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
)

const (
	unresponsiveAfter       = 2 * time.Second  // until a voter that does not respond is logged
	unresponsiveLogInterval = 10 * time.Minute // between messages about the same voter
	heartbeatEventsMax      = 64               // queued events; further ones are dropped
)

// unresponsiveVoters logs when a voter stops answering this leader and when it answers again. Raft itself logs an error
// for each failed message; see [isNoise].
type unresponsiveVoters struct {
	logger   *slog.Logger
	describe func(raft.ServerID) string
	outages  map[raft.ServerID]outage // cleared when leadership changes
}

type outage struct{ since, loggedAt time.Time }

// observeHeartbeats returns an event for each failed heartbeat and for the first successful one after that.
func observeHeartbeats(r *raft.Raft) (events <-chan raft.Observation, stop func()) {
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

func (u *unresponsiveVoters) handleEvent(event any) {
	now := time.Now()
	switch e := event.(type) {
	case raft.FailedHeartbeatObservation:
		current, known := u.outages[e.PeerID]
		if !known {
			current.since = now
		}

		downtime := now.Sub(current.since)
		switch {
		case current.loggedAt.IsZero() && downtime >= unresponsiveAfter:
			current.loggedAt = now
			u.logger.Warn("voter is not responding. The region stays available while a majority of voters "+
				"respond; restart this voter, or replace it if its disk is lost",
				"voter", u.describe(e.PeerID))
		case !current.loggedAt.IsZero() && now.Sub(current.loggedAt) >= unresponsiveLogInterval:
			current.loggedAt = now
			u.logger.Warn("voter is still not responding",
				"voter", u.describe(e.PeerID), "for", downtime.Round(time.Second))
		}

		u.outages[e.PeerID] = current
	case raft.ResumedHeartbeatObservation:
		if current := u.outages[e.PeerID]; !current.loggedAt.IsZero() {
			u.logger.Info("voter is responding again",
				"voter", u.describe(e.PeerID), "after", now.Sub(current.since).Round(time.Second))
		}
		delete(u.outages, e.PeerID)
	}
}
