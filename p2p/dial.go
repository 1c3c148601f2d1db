package p2p

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/quic-go/quic-go"

	"github.com/bizra/bizra/pci"
)

// ProbeTimeout is how long [Probe] tries.
const ProbeTimeout = 3 * time.Second

// Causes of a failure of [Probe].
var (
	ErrNoAddress  = errors.New("peer address is unknown")
	ErrPortClosed = errors.New("nothing is listening at its address")
	ErrWrongPeer  = errors.New("a different node is using its address")
)

// Probe checks that a peer accepts new connections, which an existing connection does not prove. It dials from a
// temporary host with a random key, and returns the address that worked. The error matches [ErrNoAddress],
// [ErrPortClosed] or [ErrWrongPeer] if the cause is known.
func Probe(ctx context.Context, id peer.ID, addresses []string) (address string, err error) {
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout)
	defer cancel()

	if len(addresses) == 0 {
		return "", ErrNoAddress
	}

	to, err := parseListenAll(addresses)
	if err != nil {
		return "", err
	}

	key, err := pci.GenerateKey()
	if err != nil {
		return "", err
	}

	h, err := NewHost(Config{Key: key})
	if err != nil {
		return "", err
	}
	defer h.Close()

	if err := h.Connect(ctx, peer.AddrInfo{ID: id, Addrs: to}); err != nil {
		text, _ := describeDialError(err)
		return "", &dialError{text: truncate(text, reasonBytesMax), cause: causeOfDialError(err)}
	}

	for _, c := range h.Network().ConnsToPeer(id) {
		return c.RemoteMultiaddr().String(), nil
	}
	return "", fmt.Errorf("%v closed the connection immediately", id)
}

// dialError is the error of a failed [Probe]. Its message lists each address that was tried.
type dialError struct {
	text  string
	cause error // one of the errors of [Probe], or nil
}

func (e *dialError) Error() string { return e.text }
func (e *dialError) Unwrap() error { return e.cause }

// causeOfDialError maps libp2p's dial error to [ErrPortClosed], [ErrNoAddress] or [ErrWrongPeer], or to nil if the
// cause is unknown. err combines the failures of all addresses that were tried.
func causeOfDialError(err error) error {
	_, wrongPeer := errors.AsType[sec.ErrPeerIDMismatch](err)

	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return ErrPortClosed
	case errors.Is(err, swarm.ErrNoAddresses):
		return ErrNoAddress
	case wrongPeer && !errors.Is(err, syscall.EHOSTUNREACH):
		// The peer's address on a Docker bridge leads to this node itself. So a mismatch proves nothing if another of
		// its addresses was unreachable.
		return ErrWrongPeer
	}
	return nil
}

// IsCrowded reports whether a dial or a request may have failed because the peer is at a limit, so that a client should
// retry it soon. A peer closes an excess connection before the handshake, when it cannot give a reason. Unlike
// [ErrBusy], this does not prove that the peer has ignored the request.
func IsCrowded(err error) bool {
	if quicErr, ok := errors.AsType[*quic.TransportError](err); ok && quicErr.ErrorCode == quic.ConnectionRefused {
		return true
	}

	causes := []error{
		ErrBusy,
		io.EOF, syscall.ECONNRESET, syscall.EPIPE, // closed before the handshake
		network.ErrReset, swarm.ErrConnClosed, network.ErrNoConn, // evicted after it
		swarm.ErrDialBackoff,
	}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// clearDialBackoff resets libp2p's dial backoff for a peer. That backoff grows to minutes, and the callers have their
// own retry schedule.
func clearDialBackoff(h host.Host, p peer.ID) {
	if s, ok := h.Network().(interface{ Backoff() *swarm.DialBackoff }); ok {
		s.Backoff().Clear(p)
	}
}

// describeDialError returns one line with each address that was tried, and why it failed. namesAddresses is false if
// the line lists no address.
func describeDialError(err error) (line string, namesAddresses bool) {
	dial, ok := errors.AsType[*swarm.DialError](err)
	if !ok {
		return err.Error(), false
	}
	if errors.Is(dial.Cause, swarm.ErrNoAddresses) {
		return "no known address", false
	}

	var causes []string
	for _, e := range dial.DialErrors {
		cause := e.Cause
		if op, ok := errors.AsType[*net.OpError](cause); ok {
			cause = op.Err // op repeats the address
		}
		if errors.Is(cause, swarm.ErrDialBackoff) {
			cause = errors.New("no response to a recent attempt")
		}
		if !errors.Is(cause, swarm.ErrDialToSelf) {
			causes = append(causes, fmt.Sprintf("%s: %v", e.Address, cause))
		}
	}

	if len(causes) == 0 {
		return "none of its addresses can be dialed from here", false
	}
	return strings.Join(causes, "; "), true
}
