package region

import (
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
)

const (
	unresponsiveAfter       = 2 * time.Second  // until an unresponsive voter is logged
	unresponsiveLogInterval = 10 * time.Minute // between messages about the same voter
	heartbeatEventsMax      = 64               // queued events; further ones are dropped
)

// unresponsiveVoters logs when a voter stops responding to this leader, and when it responds again. It replaces the
// error that Raft logs for every failed RPC; see [isNoise].
type unresponsiveVoters struct {
	logger   *slog.Logger
	describe func(raft.ServerID) string
	outages  map[raft.ServerID]outage // cleared when leadership changes
}

// outage is a period in which a voter's heartbeats fail. loggedAt is zero until it has been logged.
type outage struct{ since, loggedAt time.Time }

// observeHeartbeats subscribes to Raft's events for each failed heartbeat, and for the first successful one after a
// failure.
func observeHeartbeats(r *raft.Raft) (events <-chan raft.Observation, stop func()) {
	c := make(chan raft.Observation, heartbeatEventsMax)
	o := raft.NewObserver(c, false /* blocking */, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
			return true
		}
		return false
	})
	r.RegisterObserver(o)
	return c, func() { r.DeregisterObserver(o) }
}

// handleEvent handles an event of [observeHeartbeats]. It logs an outage once it has lasted for unresponsiveAfter,
// again every unresponsiveLogInterval, and at its end. Shorter outages are not logged.
func (u *unresponsiveVoters) handleEvent(event any) {
	now := time.Now()
	switch change := event.(type) {
	case raft.FailedHeartbeatObservation:
		current, known := u.outages[change.PeerID]
		if !known {
			current.since = now
		}

		downtime := now.Sub(current.since)
		switch {
		case current.loggedAt.IsZero() && downtime >= unresponsiveAfter:
			current.loggedAt = now
			u.logger.Warn("voter is not responding. The region stays available while a majority of voters "+
				"respond; restart this voter, or replace it if its disk is lost",
				"voter", u.describe(change.PeerID))
		case !current.loggedAt.IsZero() && now.Sub(current.loggedAt) >= unresponsiveLogInterval:
			current.loggedAt = now
			u.logger.Warn("voter is still not responding",
				"voter", u.describe(change.PeerID), "for", downtime.Round(time.Second))
		}

		u.outages[change.PeerID] = current
	case raft.ResumedHeartbeatObservation:
		if current := u.outages[change.PeerID]; !current.loggedAt.IsZero() {
			u.logger.Info("voter is responding again",
				"voter", u.describe(change.PeerID), "after", now.Sub(current.since).Round(time.Second))
		}
		delete(u.outages, change.PeerID)
	}
}
