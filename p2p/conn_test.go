package p2p

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// TestConn_CarriesHTTP runs an ordinary HTTP client and server over libp2p. It also tries a client that the node does
// not know.
func TestConn_CarriesHTTP(t *testing.T) {
	check.E2E(t)

	for _, c := range []struct {
		client  string
		refused bool
	}{{"a-2", false}, {"nobody", true}} {
		t.Run(c.client, func(t *testing.T) {
			p := newPair(t, c.client, onTCP)
			l := NewListener(p.server.ID())
			streams := ServeStream(p.server, p.access, ProtocolHTTP, Limits{}, l.Handle)
			closeOnCleanup(t, streams)
			server := &http.Server{ReadHeaderTimeout: patience, Handler: http.HandlerFunc(echoAddressAndPath)}
			served := make(chan error, 1)
			go func() { served <- server.Serve(l) }()
			dialed := 0
			transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				dialed++
				return DialConn(ctx, p.client, p.server.ID(), ProtocolHTTP)
			}}
			for _, want := range []string{"127.0.0.1 asked for /first", "127.0.0.1 asked for /second"} {
				got, err := httpGet(t, transport, "http://region/"+want[len("127.0.0.1 asked for /"):])
				if c.refused && !errors.Is(err, ErrCallRefused) {
					t.Errorf("a stranger got %q and the error %v, want %v", got, err, ErrCallRefused)
				}
				if !c.refused && (err != nil || got != want) {
					t.Errorf("the answer is %q (%v), want %q", got, err, want)
				}
			}

			if !c.refused && dialed != 1 {
				t.Errorf("two requests took %d streams, want one", dialed)
			}

			transport.CloseIdleConnections()
			if err := server.Shutdown(t.Context()); err != nil {
				t.Error(err)
			}
			if err := <-served; !errors.Is(err, http.ErrServerClosed) {
				t.Errorf("the server ended with %v", err)
			}
		})
	}
}

func echoAddressAndPath(w http.ResponseWriter, r *http.Request) {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	_, _ = io.WriteString(w, host+" asked for "+r.URL.Path)
}

func httpGet(t *testing.T, transport http.RoundTripper, url string) (string, error) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}

	res, err := transport.RoundTrip(r)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()

	text, err := io.ReadAll(res.Body)
	return string(text), err
}
