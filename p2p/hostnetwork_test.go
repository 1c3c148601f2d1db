package p2p

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// A connection can be closed after the peer manager has scheduled a handshake or a ping. Dialing again would bypass the
// backoff, and the rule that retired voters are not dialed.
func TestHostNetwork_DoesNotRedialForHandshakeOrPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fed, newHost := fsmtest.New(1, 3), hostsInMemory(t)
		local, remote := newHost(fed.Nodes["a"][0]), newHost(fed.Nodes["a"][1])
		n := hostNetwork{local}

		for name, call := range map[string]func() error{
			"ping": func() error { return n.ping(t.Context(), remote.ID()) },
			"handshake": func() error {
				_, err := n.callJoin(t.Context(), remote.ID(), &joinRequest{})
				return err
			},
		} {
			connect(t, local, remote)
			n.disconnect(remote.ID())
			advanceClock(time.Second)

			if err := call(); err == nil || n.isConnected(remote.ID()) {
				t.Errorf("%s after a disconnect: error %v, connected: %v", name, err, n.isConnected(remote.ID()))
			}
		}
	})
}
