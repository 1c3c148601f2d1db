package approval

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/sdk/wire"
)

// sharedTTL is how long a second integration can share the first one's receipt. The agent CLI may prompt the user in
// between.
const sharedTTL = 10 * time.Minute

// IsCallRunning reports whether the region confirms that a session's call was accepted within [sharedTTL], and has no
// result yet. Unless approvalID is "", the call must also hold that approval. Any error counts as false.
func (m *Manager) IsCallRunning(ctx context.Context, approvalID, sessionID string) bool {
	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()
	region := m.outbox.Connect()
	defer region.Close()

	session, err := region.Session(ctx, sessionID)
	if err != nil || session.Last.State != outbox.StateComputing {
		return false
	}

	// Opened is in log time. While that is ahead of the clock, the session would never look old, so use the clock time
	// of its last entry.
	began := session.Opened
	if time.Until(began.Time()) > sharedTTL {
		last, err := region.Entry(ctx, strconv.FormatInt(session.Last.Index, 10), "")
		if err != nil {
			return false
		}
		began = last.RecordedAt()
	}
	if time.Since(began.Time()) > sharedTTL {
		return false
	}

	if approvalID == "" {
		return true
	}
	list, err := region.Approvals(ctx, session.Opener)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(list.Approvals, func(signed wire.Approval) bool {
		if signed.Call != approvalID {
			return false
		}

		// If another entry has spent a single-use approval, sharing it would run the call a second time.
		if signed.Once {
			return signed.Spent != nil && *signed.Spent == session.Last.Index
		}

		// A reusable approval is spent only when it is ended. A standing one does not expire.
		isStanding := signed.Rule != ""
		return signed.Spent == nil && (isStanding || time.Now().UnixMilli() < int64(signed.Until))
	})
}
