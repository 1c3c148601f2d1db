package localapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/grant"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/service/approval"
	"github.com/bizra/bizra/service/calllog"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/store"
)

const (
	approveOnceTimeout = time.Hour // time to use an approval for one call
	approveTimeout     = 30 * time.Second
	reachTimeout       = 5 * time.Second
)

// WaitingCall returns a waiting call by its id, or by the id of a later attempt.
func WaitingCall(h *govern.Governor, id string) (*approval.Request, error) {
	w, missing := h.Approvals().WaitingCall(id)
	if missing == nil {
		return w, nil
	}

	attempt, err := calllog.Find(h, func(r *store.LogLine) bool { return r.ID == id })
	if attempt == nil {
		return nil, cmp.Or(err, fmt.Errorf("%w: `bizra approve` lists the waiting calls", missing))
	}
	if w, err = h.Approvals().WaitingCall(attempt.Waiting); err != nil {
		return nil, fmt.Errorf("%w: `bizra log show %s` says what became of it", missing, format.Shell(id))
	}
	return w, nil
}

// Approve signs an approval of a call. If limit is 0, it is valid for the next attempt, otherwise for all attempts
// within that time. With standing, it also signs that approval, for each agent that this machine has used. Then request
// may be nil. Approve first checks that the region answers, so that nobody types a passphrase in vain.
func Approve(
	ctx context.Context,
	governor *govern.Governor,
	request *approval.Request,
	standing *approval.StandingApproval,
	limit time.Duration,
	userAgent string,
	open func() (pci.Signer, error),
) error {
	if request != nil {
		if err := governor.Approvals().Check(request); err != nil {
			return err
		}
	}

	c := governor.Connect(client.Config{RetriesMax: len(governor.Config.Nodes), UserAgent: userAgent})
	defer c.Close()

	region, err := reachRegion(ctx, governor, c)
	if err != nil {
		return err
	}

	key, err := open()
	if err != nil {
		return err
	}

	// The time limit begins only now, because open may wait for a passphrase.
	ctx, cancel := context.WithTimeoutCause(ctx, approveTimeout, fmt.Errorf("it took longer than %v", approveTimeout))
	defer cancel()

	sign := func(g client.Grant) (approver string, err error) {
		if err := governor.Outbox().Introduce(ctx, g.AgentID); err != nil {
			return "", fmt.Errorf("look up the agent in the region: %w", err)
		}
		return submitApproval(ctx, c, region, key, g)
	}

	if standing != nil {
		if err := governor.Approvals().ApproveStanding(standing, sign); err != nil || request == nil {
			return err
		}
	}

	once := limit == 0
	if once {
		limit = approveOnceTimeout
	}

	until := time.Now().Add(limit)
	if request.Approver, err = sign(request.Grant(until, once)); err != nil {
		return err
	}
	return governor.Approvals().Approve(request, until, once)
}

// ArgumentText returns the full text of an input member.
func ArgumentText(v pci.Value) string { return cmp.Or(v.String(), string(v.AppendCanonical(nil))) }

// OpenApprover opens the key that signs approvals. It calls ask for the passphrase.
func OpenApprover(path string, ask func() ([]byte, error)) (pci.Signer, error) {
	key, err := keyfile.OpenProtected(path, ask)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no approver key %s: "+
			"create one with `bizra up --approver`, or name another with --key", format.Tilde(path))
	}
	return key, err
}

// reachRegion checks that the region of the hooks answers, and returns its name.
func reachRegion(ctx context.Context, h *govern.Governor, c *client.Client) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	policy, err := c.Policy(ctx)
	op, isNetwork := errors.AsType[*net.OpError](err)
	if isNetwork && op.Op == "dial" && strings.HasPrefix(h.Nodes()[0], "unix:") {
		return "", errors.New("the service does not run, so it cannot record the approval: run `bizra up`")
	}
	if err != nil {
		return "", fmt.Errorf("the region does not answer, so it cannot record the approval: "+
			"`bizra status` says why (%w)", err)
	}
	return policy.Region, nil
}

// submitApproval submits an approval, and returns the agent_id that signed it. It does not wait until the agent's
// records in the outbox are submitted.
func submitApproval(
	ctx context.Context, c *client.Client, region string, key pci.Signer, g client.Grant,
) (approver string, err error) {
	sender := client.Sender{Key: key, AgentID: grant.ApproverID(key.Public())}
	_, err = c.Agent(ctx, sender.AgentID)
	unregistered := errors.Is(err, client.ErrNotFound)
	if unregistered { // in the region of this machine, the approver is the operator
		sender = client.Operator(key)
	}

	r, err := c.Approve(ctx, g, sender)

	// A team's voter refuses such a key before its state machine does, and would advise a token.
	problem, answered := errors.AsType[*client.Problem](err)
	lacksRole := answered && (problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden)
	refused := lacksRole || (err == nil && r.Code == pci.RejectRoleViolation)

	switch {
	case unregistered && refused:
		return "", fmt.Errorf("region %s has not accepted your key for approvals: `bizra status` says what to do",
			region)
	case err != nil:
		return "", fmt.Errorf("submit the approval: %w", err)
	case r.Accepted():
		return sender.AgentID, nil
	case r.Reason == "approves-another-owner":
		return "", fmt.Errorf("the approval was %w, because the agent is not registered for your owner: "+
			"its invitation and that of your laptop must name the same --owner", operate.ErrDenied)
	}

	return "", fmt.Errorf("the approval was %w: %w", operate.ErrDenied, r.Err())
}
