package p2p

import (
	"errors"
	"fmt"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
)

// Refusals of a key that once had access. Both match [ErrCallRefused]. They are one peer's word.
var (
	ErrAccessRevoked = fmt.Errorf("%w: this key's access was revoked; %s",
		ErrCallRefused, askForInvitation)
	ErrAccessExpired = fmt.Errorf("%w: this key's access has expired; %s", ErrCallRefused, askForInvitation)
)

// ErrOperatorsOnly refuses a read replica until its recovered region is reopened.
var ErrOperatorsOnly = errors.New("the region was recovered and is serving only operators until an operator runs " +
	"`bizra region reopen`; this node will then resume automatically")

const askForInvitation = "ask an operator for a new invitation"

// Reset codes for these errors, outside the range that libp2p reserves.
const (
	streamRevoked network.StreamErrorCode = 0xb201
	streamExpired network.StreamErrorCode = 0xb202
)

// resetCode returns the code that tells a peer why [Access.Allow] has refused it.
func (a *Access) resetCode(p peer.ID, proto protocol.ID, refusal error) network.StreamErrorCode {
	var endReason error
	if a.cfg.Ended != nil && a.Role(p) <= Client {
		endReason = a.cfg.Ended(p)
	}

	switch {
	case errors.Is(endReason, ErrAccessRevoked):
		return streamRevoked
	case a.mayBeUnknownClient(proto, refusal):
		// This node may lack a registration or a renewal, so the peer should try again.
		return network.StreamRateLimited
	case errors.Is(endReason, ErrAccessExpired):
		return streamExpired
	default:
		return network.StreamGated
	}
}
