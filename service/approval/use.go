package approval

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/homefile"
	"github.com/bizra/bizra/service/outbox"
	"github.com/bizra/bizra/service/store"
)

// An approval is used by submitting the call's first step before the call runs, in a session of its own. Each attempt
// submits a new step and trusts only its receipt, because an agent can write any file in the home. So if a hook is
// killed after the region's decision, the approval is lost.

// sharedTTL is how long after its use an approval lets the call pass a second integration. The CLI may ask a question
// of its own in between.
const sharedTTL = 10 * time.Minute

// Spend uses the signed approval of a request for a step of an agent. The error is nil only if the region confirms that
// a person signed it, and continues the sentence "A person approved this call, but". The proof is empty if the region
// has not decided.
func (m *Manager) Spend(ctx context.Context, req *Request, agentID string, step outbox.StepData) (store.Proof, error) {
	if req.Ending {
		_ = m.Refuse(ctx, req) // after an error, the next attempt tries again
		return store.Proof{}, errors.New("has ended the approval since")
	}

	ctx, cancel := context.WithTimeout(ctx, regionTimeout)
	defer cancel()

	step.Approval = req.Call
	proof, err := m.outbox.SubmitStep(ctx, purposeOf(step.Meta.Event, step.Meta.Call), agentID, step.Step())
	switch {
	case err != nil:
		return proof, fmt.Errorf("the approval could not be used: %w", err)
	case proof.Name != pci.Success.String():
		err = fmt.Errorf("the region refused the approval: %s", proof.Message)
	case proof.Approval != client.ApprovalSigned:
		// That the region accepted the step says only that its own rules allow the call.
		err = errors.New("the region did not confirm the approval")
	}

	if err != nil || req.Once {
		dropErr := m.DropRequest(req)
		err = errors.Join(err, dropErr)
	}
	return proof, err
}

// HasStanding reports whether the files say that an agent has a standing approval.
func (m *Manager) HasStanding(id, agentID string) bool {
	return !homefile.Missing(m.StandingPath(id, agentID))
}

// UseStanding submits a step of an agent under a standing approval, and reports whether the region has accepted that.
func (m *Manager) UseStanding(ctx context.Context, id, agentID string, step outbox.StepData) (store.Proof, bool) {
	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()

	step.Approval = id
	proof, err := m.outbox.SubmitStep(ctx, purposeOf(step.Meta.Event, step.Meta.Call), agentID, step.Step())
	if err != nil {
		return proof, false
	}

	// The region no longer has the approval. With the file, each later call would try it again.
	if strings.HasPrefix(proof.Reason, "approval-") && proof.Reason != "approval-differs" {
		_ = durable.RemoveIfExists(m.StandingPath(id, agentID))
	}
	return proof, proof.Name == pci.Success.String() && proof.Approval == client.ApprovalStanding
}

// purposeOf returns the part of a session's name that says for which integration and call it uses an approval.
func purposeOf(event, call string) string {
	return "approved-" + homefile.ShortDigest(homefile.Marshal([]string{event, call}))[:16]
}

// IsInUse reports whether the region shows that a session has just used the approval with an id, and that its call
// still runs. The session must be the one for an integration's event and the CLI's id of the call.
func (m *Manager) IsInUse(ctx context.Context, id, sessionID, event, call string) bool {
	if !strings.HasPrefix(sessionID, m.outbox.SessionPrefix(purposeOf(event, call))) {
		return false
	}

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
		began = last.Recorded()
	}
	if time.Since(began.Time()) > sharedTTL {
		return false
	}

	list, err := region.Approvals(ctx, session.Opener)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(list.Approvals, func(signed client.Approval) bool {
		if signed.Call != id {
			return false
		}
		if signed.Once {
			return signed.Spent != nil && *signed.Spent == session.Last.Index
		}
		isStanding := signed.Rule != ""
		return signed.Spent == nil && (isStanding || time.Now().UnixMilli() < int64(signed.Until))
	})
}
