package p2p

import (
	"net"
	"syscall"
	"testing"

	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/test/kit/check"
)

// TestSegmentsAreLimitedBothWays: a tunnel that silently drops packets of the usual size must not stop a region.
func TestSegmentsAreLimitedBothWays(t *testing.T) {
	check.E2E(t)

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	for _, c := range []struct {
		to      string
		limited bool
	}{{"/ip4/192.0.2.1/tcp/4420", true}, {"/ip4/127.0.0.1/tcp/4420", false}} {
		to, err := ma.NewMultiaddr(c.to)
		if err != nil {
			t.Fatal(err)
		}

		dialer, err := newTCPDialer(to)
		if err != nil {
			t.Fatal(err)
		}

		out, err := dialer.DialContext(t.Context(), "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}

		in, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}

		for side, conn := range map[string]net.Conn{"dialed": out, "accepted": in} {
			if size := segmentOf(t, conn); (size <= segmentBytesMax) != c.limited {
				t.Errorf("to %s: the %s side sends segments of %d bytes; limited to %d: want %v",
					c.to, side, size, segmentBytesMax, c.limited)
			}
			_ = conn.Close()
		}
	}
}

func segmentOf(t *testing.T, c net.Conn) (size int) {
	t.Helper()
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	if cerr := raw.Control(func(fd uintptr) {
		size, err = syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG)
	}); cerr != nil || err != nil {
		t.Fatal(cerr, err)
	}

	return size
}
