package approval

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/sdk/wire"
)

// sharedTTL is how long after its use an approval lets the call pass a second integration. The CLI may ask a question
// of its own in between.
const sharedTTL = 10 * time.Minute

// ForgetStanding deletes the file of a standing approval that the region no longer has, so that no call tries it again.
func (m *Manager) ForgetStanding(id, agentID string) {
	_ = durable.RemoveIfExists(m.StandingPath(id, agentID)) // the next call tries again
}

// HasStanding reports whether the files say that an agent has a standing approval.
func (m *Manager) HasStanding(id, agentID string) bool {
	return !homefile.Missing(m.StandingPath(id, agentID))
}

// IsCallRunning reports whether the region shows that it has just accepted the call in a session, which still runs. Unless id
// is "", the call must have used that approval.
func (m *Manager) IsCallRunning(ctx context.Context, approvalID, sessionID string) bool {
	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()
	region := m.outbox.Connect()
	defer region.Close()

	session, err := region.Session(ctx, sessionID)
	if err != nil || session.Last.State != outbox.StateComputing {
		return false
	}

	// A session has log time. While that is ahead, the session would never look old.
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
		if signed.Once {
			return signed.Spent != nil && *signed.Spent == session.Last.Index
		}
		isStanding := signed.Rule != ""
		return signed.Spent == nil && (isStanding || time.Now().UnixMilli() < int64(signed.Until))
	})
}
