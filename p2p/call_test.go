package p2p

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/test/kit/check"
)

func TestCall(t *testing.T) {
	check.E2E(t)

	for name, listen := range map[string]string{"tcp": onTCP, "quic": onQUIC} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t, "a-2", listen)
			from := make(chan peer.ID, 1)
			srv := p.serve(t, Limits{}, func(_ context.Context, who peer.ID, in *echo) (*echo, error) {
				from <- who
				return &echo{strings.ToUpper(in.Text)}, nil
			})
			got, err := p.call(t, "proof")
			if err != nil || got != "PROOF" {
				t.Fatalf("the call returned %q, %v; want PROOF", got, err)
			}
			if who := <-from; who != p.client.ID() {
				t.Errorf("the handler was told that %v calls", who)
			}

			check.Eventually(t, patience, "it is counted", func() bool { return srv.Stats().Served == 1 })
			if got := p.client.Network().ConnsToPeer(p.server.ID())[0].ConnState().Transport; !strings.HasPrefix(got, name) {
				t.Errorf("went over %s", got)
			}
		})
	}
}

func TestCall_Refused(t *testing.T) {
	check.E2E(t)

	for name, listen := range map[string]string{"tcp": onTCP, "quic": onQUIC} {
		for who, key := range map[string]string{"stranger": "mallory", "another region's voter": "b-1"} {
			t.Run(name+" "+who, func(t *testing.T) {
				p := newPair(t, key, listen)
				var handled atomic.Int32
				srv := p.serve(t, Limits{}, func(_ context.Context, _ peer.ID, in *echo) (*echo, error) {
					handled.Add(1)
					return in, nil
				})
				if _, err := p.call(t, "let me in"); !errors.Is(err, ErrCallRefused) {
					t.Errorf("%v, want ErrCallRefused", err)
				}
				if st := srv.Stats(); st.Refused != 1 || handled.Load() != 0 {
					t.Errorf("refused %d, handled %d", st.Refused, handled.Load())
				}
			})
		}
	}
}

func TestCall_FailsForUnservedProtocol(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "a-2", onTCP)
	p.serve(t, Limits{}, echoHandler)
	for _, proto := range []protocol.ID{
		"/bizra/submit/2.0.0", "/bizra/keys/1.0.0", "/ipfs/kad/1.0.0", "/bizra/other/1.0.0",
	} {
		var out echo
		if err := Call(t.Context(), p.client, p.server.ID(), proto, &echo{"x"}, &out); err == nil {
			t.Errorf("%s was answered", proto)
		}
	}
}

func TestCall_HandlerErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPairWithHosts(t, "a-2", hostsInMemory(t))
		srv := p.serve(t, Limits{Timeout: 300 * time.Millisecond}, func(ctx context.Context, _ peer.ID, in *echo) (*echo, error) {
			switch in.Text {
			case "fault":
				return nil, &RemoteError{Code: "not-leader", Detail: strings.Repeat("ä", 1000)}
			case "secret":
				return nil, errors.New("the password is swordfish")
			case "panic":
				panic("boom")
			case "long":
				return &echo{strings.Repeat("x", 2<<20)}, nil
			case "slow":
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return in, nil
		})

		mustFail := func(text string) *RemoteError {
			_, err := p.call(t, text)
			var f *RemoteError
			if !errors.As(err, &f) {
				t.Fatalf("%s: %v, want a fault", text, err)
			}
			return f
		}
		if f := mustFail("fault"); f.Code != "not-leader" || len(f.Detail) != errorDetailBytesMax {
			t.Errorf("code %q, detail of %d bytes", f.Code, len(f.Detail))
		}
		if f := mustFail("secret"); f.Code != CodeInternal || strings.Contains(f.Error(), "swordfish") {
			t.Errorf("an internal error went out: %v", f)
		}
		if f := mustFail("long"); f.Code != CodeInternal {
			t.Errorf("a response above the limit: %v", f)
		}
		if f := mustFail("slow"); f.Code != CodeTimeout {
			t.Errorf("a handler out of time: %v", f)
		}
		if _, err := p.call(t, "panic"); err == nil {
			t.Error("a panic was answered")
		}
		if got, err := p.call(t, "still there"); err != nil || got != "still there" {
			t.Errorf("after all that: %q, %v", got, err)
		}
		check.Eventually(t, patience, "1 panic, 4 faults, 5 served", func() bool {
			st := srv.Stats()
			return st.Panics == 1 && st.Faults == 4 && st.Served == 5
		})
	})
}

func TestCall_StopsWhenCanceled(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "a-2", onTCP)
	inside := make(chan struct{})
	p.serve(t, Limits{}, func(ctx context.Context, _ peer.ID, in *echo) (*echo, error) {
		close(inside)
		<-ctx.Done()
		return in, nil
	})

	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-inside
		cancel()
	}()
	var out echo
	start := time.Now()
	err := Call(ctx, p.client, p.server.ID(), ProtocolSubmit, &echo{"x"}, &out)
	if !errors.Is(err, context.Canceled) || check.TooSlow(time.Since(start), 10*time.Second) {
		t.Errorf("after %v: %v", time.Since(start), err)
	}
}
