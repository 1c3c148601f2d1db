package p2p

import (
	"errors"
	"fmt"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
)

// Errors for a key that once had access. Both match [ErrCallRefused]. They reflect a single peer's unverified claim.
var (
	ErrAccessRevoked = fmt.Errorf("%w: this key's access was revoked; %s",
		ErrCallRefused, askForInvitation)
	ErrAccessExpired = fmt.Errorf("%w: this key's access has expired; %s", ErrCallRefused, askForInvitation)
)

// ErrOperatorsOnly refuses a read replica until its recovered region is reopened.
var ErrOperatorsOnly = errors.New("the region was recovered and is serving only operators until an operator runs " +
	"`bizra region reopen`; this node will then resume automatically")

const askForInvitation = "ask an operator for a new invitation"

// Stream reset codes for [ErrAccessRevoked] and [ErrAccessExpired], outside the range that libp2p reserves.
const (
	streamRevoked network.StreamErrorCode = 0xb201
	streamExpired network.StreamErrorCode = 0xb202
)

// resetCode returns the stream reset code that tells a peer why [Access.Allow] has refused it. [StreamError] decodes it
// on the other side.
func (a *Access) resetCode(p peer.ID, proto protocol.ID, refusal error) network.StreamErrorCode {
	// A peer that is not a node may have had access that was revoked or has expired.
	var endReason error
	if a.cfg.Ended != nil && a.Role(p) <= Client {
		endReason = a.cfg.Ended(p)
	}

	switch {
	case errors.Is(endReason, ErrAccessRevoked):
		return streamRevoked
	case a.mayBeUnknownClient(proto, refusal):
		// This node may not have applied the client's registration or renewal yet. Report "busy", so that it retries.
		return network.StreamRateLimited
	case errors.Is(endReason, ErrAccessExpired):
		return streamExpired
	default:
		return network.StreamGated
	}
}
