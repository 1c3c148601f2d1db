package install

import (
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/cmd/bizra/internal/service"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

// Membership is the place of this machine in a team's region.
type Membership struct {
	Region     string `json:"region"`
	Federation string `json:"federation"`
	Name       string `json:"name"`                         // of this machine; the ids of its agents begin with it
	Problem    string `json:"problem,omitempty"`            // why the region does not respond
	NoApproval string `json:"approvals_disabled,omitempty"` // see [Status.NoApproval]
}

// checkMembership offers the user's approver key to the team if that is due, and asks the region about this machine. It
// returns nil without a team.
func (u *upRun) checkMembership(ctx context.Context) (*Membership, error) {
	joined, err := service.ReadTeam(u.Dir)
	if err != nil || joined == nil {
		return nil, err
	}
	result := &Membership{Region: joined.Region, Federation: joined.Document.Name, Name: u.home.Config.Name}

	// A voter that has not applied the join yet refuses the machine, so this client tries the others too.
	region := u.home.Connect(client.Config{RetriesMax: 2, AttemptTimeout: reachTimeout})
	defer region.Close()

	if _, err := region.Status(ctx); err != nil {
		if u.Team != "" && errors.Is(err, wire.ErrAccessEnded) {
			return nil, errors.New(problemOf(err))
		}
		result.Problem = problemOf(err)
		return result, nil
	}

	if err := u.offerApprover(ctx, joined); err != nil {
		u.User.Note("Your approver key was not sent: %v", err)
	}
	result.NoApproval, err = u.explainUnusableApprover(ctx, joined)
	return result, err
}

// offerApprover sends the approver's key to the team if this run has opened it, or if the user asks for that.
func (u *upRun) offerApprover(ctx context.Context, joined *service.Team) error {
	public, found, err := u.Dir.Approver()
	if !found || joined.Approver == public.String() {
		return err
	}
	if u.approver == nil && u.Approver {
		u.approver, err = u.settingsKey(u.home)
	}
	if u.approver == nil {
		return err
	}

	if err := u.home.Outbox().OfferApprover(ctx, u.approver); err != nil {
		return err
	}
	joined.Approver = public.String()
	return joined.Save(u.Dir)
}

// explainUnusableApprover says why the user's approver key does not count in a team, and what to do. It returns "" if
// the key counts, if there is none, or if the region does not respond.
func (h *installation) explainUnusableApprover(ctx context.Context, joined *service.Team) (string, error) {
	public, found, err := h.Dir.Approver()
	if joined == nil || !found {
		return "", err
	}

	known, err := h.client.Agent(ctx, grant.ApproverID(public))
	switch {
	case err == nil && known.Revoked != 0:
		return "the region has permanently revoked your key; to create a new one, run `bizra down`, delete " +
			format.Tilde(h.home.ApproverPath()) + ", and run `bizra up --approver`", nil
	case !errors.Is(err, wire.ErrNotFound):
		return "", nil
	case joined.Approver != public.String():
		return "the region does not have your key yet; run `bizra up --approver` in a terminal", nil
	default:
		return fmt.Sprintf("your key %s is pending until an operator runs `bizra access accept %s`",
			connect.Fingerprint(public), grant.ApproverName(h.home.Config.Name)), nil
	}
}
