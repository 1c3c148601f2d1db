package p2p

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/wrongclock"
)

const otherHostListens = "BIZRA_TEST_OTHER_HOST"

// Another process starts a host with a wrong clock. Each side dials the other, before and after the correction.
func TestTLS_IgnoresClockSkew(t *testing.T) {
	check.E2E(t)

	if listen := os.Getenv(otherHostListens); listen != "" {
		dialOnRequest(t, listen)
		return
	}

	for _, ahead := range []time.Duration{3 * time.Hour, -50 * 365 * 24 * time.Hour} {
		self := wrongclock.Copy(t, os.Args[0], ahead)
		for name, listen := range map[string]string{"tcp": onTCP, "quic": onQUIC} {
			t.Run(fmt.Sprint(name, " ", ahead), func(t *testing.T) { connectToSkewedHost(t, self, listen, ahead) })
		}
	}
}

// dialOnRequest dials each address on its input, and answers with its own address and time.
func dialOnRequest(t *testing.T, listen string) {
	h := newHost(t, fsmtest.Key("other"), listen)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		to, err := peer.AddrInfoFromString(lines.Text())
		if err == nil {
			err = h.Connect(t.Context(), *to)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return
		}
		fmt.Fprintln(os.Stdout, h.Addrs()[0], time.Now().Unix())
	}
}

func connectToSkewedHost(t *testing.T, self *wrongclock.Program, listen string, atStart time.Duration) {
	other := exec.Command(self.Path, "-test.run=^TestTLS_IgnoresClockSkew$")
	other.Env = append(os.Environ(), otherHostListens+"="+listen)
	other.Stderr = os.Stderr
	requests, err1 := other.StdinPipe()
	responses, err2 := other.StdoutPipe()
	if err := errors.Join(err1, err2, other.Start()); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = requests.Close()
		_ = other.Wait()
	}()

	for _, ahead := range []time.Duration{atStart, 0} {
		fmt.Fprintln(requests, joinAddress(newHost(t, fsmtest.Key(ahead.String()), listen)))

		var address string
		var seconds int64
		if _, err := fmt.Fscanln(responses, &address, &seconds); err != nil {
			t.Fatalf("a host that is %v ahead could not dial: %v", ahead, err)
		}
		if got := time.Until(time.Unix(seconds, 0)); (got - ahead).Abs() > time.Hour {
			t.Fatalf("the other clock is %v ahead, want %v", got, ahead)
		}

		caller := newHost(t, fsmtest.Key("caller"+ahead.String()), listen)
		to := peer.AddrInfo{ID: idOf(t, fsmtest.Key("other")), Addrs: []ma.Multiaddr{ma.StringCast(address)}}
		if err := caller.Connect(t.Context(), to); err != nil {
			t.Fatalf("dial a host that is %v ahead: %v", ahead, err)
		}

		to.ID = idOf(t, fsmtest.Key("somebody else"))
		if err := caller.Connect(t.Context(), to); err == nil {
			t.Fatal("a host passed for the holder of another key")
		}

		self.Set(t, other.Process.Pid, 0)
	}
}

// impostorKey claims a public key whose private key it does not have.
type impostorKey struct {
	crypto.PrivKey
	claimed crypto.PubKey
}

func (k impostorKey) GetPublic() crypto.PubKey { return k.claimed }

func TestTLS_AuthenticatesPeer(t *testing.T) {
	own, other, thief := HostKey(fsmtest.Key("own")), HostKey(fsmtest.Key("other")), HostKey(fsmtest.Key("thief"))
	otherID := idOf(t, fsmtest.Key("other"))
	skipVerification := func(plain net.Conn, config *tls.Config) *tls.Conn {
		config.VerifyPeerCertificate = nil
		return tls.Client(plain, config)
	}

	for name, c := range map[string]struct {
		peerKey crypto.PrivKey
		side    func(net.Conn, *tls.Config) *tls.Conn
		ok      bool
	}{
		"the expected key":         {other, tls.Client, true},
		"another key":              {thief, tls.Client, false},
		"a bad signature":          {impostorKey{thief, other.GetPublic()}, tls.Client, false},
		"an unchecked certificate": {other, skipVerification, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, server := check.Must(newTLSTransport(own, nil)), check.Must(newTLSTransport(c.peerKey, nil))
				near, far := net.Pipe()
				defer near.Close()
				check.NoError(t, near.SetDeadline(time.Now().Add(time.Minute))) // both ends may block in a write
				go func() { _, _ = server.SecureInbound(t.Context(), far, "") }()

				conn, err := client.handshake(t.Context(), c.side, near, otherID)
				if (err == nil) != c.ok || (c.ok && conn.RemotePeer() != otherID) {
					t.Errorf("the handshake returns %v, want the peer authenticated: %t", err, c.ok)
				}
			})
		})
	}
}
