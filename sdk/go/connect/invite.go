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

// NewInvitation returns an invitation with a new secret for the region that a status describes. It becomes valid once
// an operator records its key with [operate.Operator.Invite]. If no addresses are given, it uses those of up to three
// voters.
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
	if operator.Confirm != nil {
		if err := operator.Confirm(ctx, inv.Document); err != nil {
			return nil, err
		}
	}

	if status.VoterHistory != "" && !pci.DecodeHex(inv.History[:], status.VoterHistory) {
		return nil, fmt.Errorf("node %s did not return a valid voter history digest", status.Node)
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
		return nil, fmt.Errorf("node %s has no voter address: specify one with --address", status.Node)
	}
	return inv, nil
}
