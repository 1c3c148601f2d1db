package bootstrap

import (
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/node/home"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

// NewMember creates a key and a home for a new member.
func NewMember(
	d *federation.Document, operator pci.Signer, dir, name string, valid time.Duration,
) (p2p.Invitation, error) {
	key := newKey()
	inv, err := Invite(d, operator, key.Public(), valid)
	if err != nil {
		return inv, err
	}
	who := home.Identity{Version: 1, Name: name, Region: inv.Region, Role: home.RoleMember}
	h := newHome{
		who, map[string]*pci.PrivateKey{home.FileNodeKey: key}, home.FileInvitation, append(inv.Canonical(), '\n'),
	}
	return inv, fillNewDir(dir, func() error { return h.write(dir, d) })
}

// Invite signs an invitation for a node to the operator's region.
func Invite(
	d *federation.Document, operator pci.Signer, nodeKey federation.Key, valid time.Duration,
) (inv p2p.Invitation, err error) {
	for _, r := range d.Regions {
		if r.IsOperator(operator.Public()) {
			return p2p.SignInvitation(p2p.Invitation{
				Federation:    d.Name,
				Region:        r.Name,
				Node:          nodeKey,
				Role:          p2p.RoleMember,
				ExpiresMillis: time.Now().Add(valid).UnixMilli(),
			}, operator)
		}
	}
	return inv, fmt.Errorf("--operator-key: %v is not an operator of any region in version %d of the document of %s: "+
		"use the key of one that it lists, or the newest document, which is %s in the home of any node",
		federation.Key(operator.Public()), d.Version, d.Name, home.FileDocument)
}
