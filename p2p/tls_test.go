package p2p

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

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
