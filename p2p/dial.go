package p2p

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"

	"github.com/bizra/bizra/pci"
)

// ProbeTimeout is how long [Probe] tries.
const ProbeTimeout = 3 * time.Second

// Probe opens a new connection to a peer, with a new random key, and returns the address that worked. An existing
// connection does not show whether the peer still accepts new ones.
func Probe(ctx context.Context, id peer.ID, addresses []string) (address string, err error) {
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout)
	defer cancel()

	if len(addresses) == 0 {
		return "", errors.New("its address is not known")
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
		return "", errors.New(truncate(describeDialError(err), reasonBytesMax))
	}

	for _, c := range h.Network().ConnsToPeer(id) {
		return c.RemoteMultiaddr().String(), nil
	}
	return "", fmt.Errorf("%v closed the connection at once", id)
}

// clearDialBackoff resets libp2p's own backoff for a peer. That one grows to minutes, and the caller decides when to
// dial.
func clearDialBackoff(h host.Host, p peer.ID) {
	if s, ok := h.Network().(interface{ Backoff() *swarm.DialBackoff }); ok {
		s.Backoff().Clear(p)
	}
}

// describeDialError returns one line with every address that was tried and why it failed.
func describeDialError(err error) string {
	dial, ok := errors.AsType[*swarm.DialError](err)
	if !ok {
		return err.Error()
	}
	if errors.Is(dial.Cause, swarm.ErrNoAddresses) {
		return "its address is not known here"
	}

	var causes []string
	for _, e := range dial.DialErrors {
		cause := e.Cause
		if op, ok := errors.AsType[*net.OpError](cause); ok {
			cause = op.Err // op repeats the address
		}
		if errors.Is(cause, swarm.ErrDialBackoff) {
			cause = errors.New("no answer a moment ago")
		}
		if !errors.Is(cause, swarm.ErrDialToSelf) {
			causes = append(causes, fmt.Sprintf("%s: %v", e.Address, cause))
		}
	}

	if len(causes) == 0 {
		return "none of its addresses can be dialed from here"
	}
	return strings.Join(causes, "; ")
}
