package connect

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// NewInvitation returns an invitation with a new secret, for the region of a status. It works once the operator has
// recorded its key with [operate.Operator.Invite]. Without addresses, it has those of up to three voters.
func NewInvitation(
	ctx context.Context, operator *operate.Operator, status *wire.Status, role grant.Role, addresses []string,
) (*Invitation, error) {
	inv := &Invitation{Role: role, Federation: status.Federation, Region: status.Region, Addresses: addresses}
	_, _ = rand.Read(inv.Secret[:]) // it never fails

	document, _, err := operate.ActiveDocument(ctx, operator.Client)
	if err != nil {
		return nil, err
	}

	// The invitee trusts whichever document the invitation names.
	inv.Document = document.Digest()
	if err := operator.Confirm(ctx, inv.Document); err != nil {
		return nil, err
	}

	if status.VoterHistory != "" && !pci.DecodeHex(inv.History[:], status.VoterHistory) {
		return nil, fmt.Errorf("node %s has sent no valid digest of the history of voters", status.Node)
	}

	if len(inv.Addresses) > 0 {
		return inv, nil
	}

	known, err := operator.Client.Peers(ctx)
	if err != nil {
		return nil, err
	}

	inv.Addresses = operate.ContactAddresses(status, known.Peers)
	if len(inv.Addresses) == 0 {
		return nil, fmt.Errorf("node %s knows no address of a voter: name one with --address", status.Node)
	}
	return inv, nil
}
