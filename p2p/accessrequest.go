package p2p

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/bizra/bizra/protocol/grant"
)

// AccessRequest is a request about the caller's own access. An empty one only asks for the caller's [AccessStatus].
type AccessRequest struct {
	Proof     []byte `cbor:"1,keyasint,omitempty"` // of access.join, access.renew or access.release
	Uninvited bool   `cbor:"2,keyasint,omitempty"` // the caller asks to be a read replica, without an invitation
	Document  bool   `cbor:"3,keyasint,omitempty"` // the caller wants the federation document too
	Pin       *Tag   `cbor:"4,keyasint,omitempty"` // with Uninvited: the tag of the expected document digest
	CallKey   bool   `cbor:"5,keyasint,omitempty"` // an agent requests the secret from which it derives call IDs

	Known Known `cbor:"-"` // introduces a caller that the ledger may not know
}

// AccessStatus is what a region's ledger says about a key.
type AccessStatus struct {
	Name          string      `cbor:"1,keyasint,omitempty"`
	Role          grant.Role  `cbor:"2,keyasint,omitempty"`
	State         grant.State `cbor:"3,keyasint,omitempty"`
	Reason        string      `cbor:"4,keyasint,omitempty"` // why it is not active; see [grant.Explain]
	Owner         string      `cbor:"5,keyasint,omitempty"`
	ExpiresMillis int64       `cbor:"6,keyasint,omitempty"` // Unix time; 0 means never
	Leased        bool        `cbor:"7,keyasint,omitempty"`
	Accepted      bool        `cbor:"8,keyasint,omitempty"` // it is active, or a waiting voter that may follow
	CallKey       []byte      `cbor:"9,keyasint,omitempty"` // a secret; see [AccessRequest.CallKey]
}

// AccessResponse is a node's response to an [AccessRequest].
type AccessResponse struct {
	Status   AccessStatus `cbor:"1,keyasint"`
	Refusal  string       `cbor:"2,keyasint,omitempty"` // human-readable; if set, Status has only its Reason
	Region   string       `cbor:"3,keyasint,omitempty"`
	Document []byte       `cbor:"4,keyasint,omitempty"` // canonical JSON
	Open     bool         `cbor:"5,keyasint,omitempty"` // the node accepts any read replica from the caller's machine
	Removed  bool         `cbor:"6,keyasint,omitempty"` // the region has removed the caller permanently
}

// RequestAccess asks a peer about this host's own access to the region: for its status, or to join, renew or release
// it. A refusal is returned in the response, not as an error. After an error, the caller may retry.
func RequestAccess(ctx context.Context, h host.Host, p peer.ID, accessRequest AccessRequest) (AccessResponse, error) {
	var response joinResponse
	request := &joinRequest{AccessRequest: &accessRequest, Known: accessRequest.Known.tags(h.ID())}
	if err := CallLimit(ctx, h, p, ProtocolJoin, JoinResponseBytesMax, request, &response); err != nil {
		return AccessResponse{}, err
	}
	if response.AccessResponse == nil {
		return AccessResponse{}, fmt.Errorf("%w: %v did not respond to the access request", ErrFrameMalformed, p)
	}

	// These strings come from the peer, and may be shown in a terminal.
	result := *response.AccessResponse
	result.Refusal = replaceUnprintable(truncate(result.Refusal, errorDetailBytesMax))
	result.Region = replaceUnprintable(truncate(result.Region, errorDetailBytesMax))
	result.Status.Name = replaceUnprintable(truncate(result.Status.Name, errorDetailBytesMax))
	result.Status.Owner = replaceUnprintable(truncate(result.Status.Owner, errorDetailBytesMax))
	return result, nil
}

// AccessRequester is an access request, together with what the server knows about its sender.
type AccessRequester struct {
	AccessRequest

	ID         peer.ID
	Address    netip.Addr // the remote IP address, if known
	Loopback   bool       // it is connected only through this machine's loopback interface
	Introduced bool       // it may read the federation document; see [Known]
}

// handleAccessRequest handles a caller's request to gain, renew, release or look up its own access. It adds the
// caller's identity and address, and passes it to [PeerManagerConfig.AccessRequests]. introduced says that the caller
// may read the federation document; see [Known].
func (j *joinServer) handleAccessRequest(
	ctx context.Context, caller peer.ID, request AccessRequest, introduced bool,
) (*joinResponse, error) {
	// Check every connection. A remote peer can also use a connection that this node has dialed, so listening only on
	// loopback does not prove that the caller is local.
	conns := j.host.Network().ConnsToPeer(caller)
	hasRemoteConn := slices.ContainsFunc(conns, func(c network.Conn) bool {
		return !manet.IsIPLoopback(c.RemoteMultiaddr())
	})

	requester := AccessRequester{AccessRequest: request, ID: caller, Introduced: introduced}
	if len(conns) > 0 {
		requester.Address = ipOf(conns[0].RemoteMultiaddr())
		requester.Loopback = !hasRemoteConn
	}

	response, err := j.accessRequests(ctx, requester)
	return &joinResponse{AccessResponse: &response}, err
}

// OnLoopback reports whether all multiaddrs are addresses of the loopback interface, or name localhost.
func OnLoopback(addresses []string) bool {
	return !slices.ContainsFunc(addresses, func(text string) bool {
		m, err := ma.NewMultiaddr(text)
		return err != nil || !isLoopback(m)
	})
}

func isLoopback(m ma.Multiaddr) bool {
	isName := len(m) > 0 && slices.Contains([]int{ma.P_DNS, ma.P_DNS4, ma.P_DNS6}, m[0].Code())
	return manet.IsIPLoopback(m) || (isName && m[0].Value() == "localhost")
}
