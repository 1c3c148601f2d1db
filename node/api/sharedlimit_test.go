package api_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
)

type connAt struct {
	net.Conn
	ip string
}

func (c connAt) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip)} }

// clientPool opens connections from arbitrary addresses.
type clientPool struct {
	listener *pipeListener
	conns    []net.Conn
}

// send sends a request on a new connection, and does not read the response.
func (c *clientPool) send(ip, request string) net.Conn {
	near, far := net.Pipe()
	c.conns = append(c.conns, near)
	c.listener.conns <- connAt{far, ip}

	go func() { _, _ = io.WriteString(near, request) }()
	synctest.Wait()
	return near
}

// status returns the status of the response to a request, or 0 if there is none within a second.
func (c *clientPool) status(ip, request string) int {
	conn := c.send(ip, request)
	defer synctest.Wait()
	defer conn.Close()

	_ = conn.SetReadDeadline(time.Now().Add(time.Second))
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0
	}
	return response.StatusCode
}

func (c *clientPool) closeAll() {
	for _, conn := range c.conns {
		_ = conn.Close()
	}
	<-time.After(time.Minute)
}

func rawGet(target string) string { return "GET " + target + " HTTP/1.1\r\nHost: x\r\n\r\n" }

// rawPost returns a request whose body lacks some bytes.
func rawPost(target, body string, missingBytes int) string {
	return fmt.Sprintf("POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", target, len(body)+missingBytes, body)
}

func withKey(request string, key *pci.PrivateKey) string {
	return strings.Replace(request, "\r\n", "\r\nAuthorization: "+bearer(key, time.Hour)+"\r\n", 1)
}

// newStallingBackend returns a backend that accepts all proofs, but never decides the proof "stall".
func newStallingBackend() *fakeBackend {
	return &fakeBackend{certifiedSize: 40, submit: func(ctx context.Context, raw [][]byte) ([]api.ProofResult, error) {
		if string(raw[0]) == "stall" {
			<-ctx.Done()
		}
		return []api.ProofResult{resultWithReceipt(pci.Success, knownDigest)}, nil
	}}
}

func TestSharedLimit_NoSenderExhaustsIt(t *testing.T) {
	const slots = 16 // each limit has room for this many of the requests below
	large := (string(envelope(t, openSessionData("s"))) + strings.Repeat(" ", 96<<10))[:96<<10]
	tile := rawGet("/tile/entries/000.p/6")
	open, _ := newServer(t, newStallingBackend(), api.Config{Open: true})
	tileBytes := int64(doRequest(open, http.MethodGet, "/tile/entries/000.p/6", "").Body.Len())

	for name, c := range map[string]struct {
		cfg         api.Config
		hold, probe string
	}{
		"requests": {api.Config{RequestsMax: slots, Open: true}, rawPost("/v1/proofs", "stall", 0), rawGet("/v1/policy")},
		"streams":  {api.Config{StreamsMax: slots}, rawGet("/v1/events"), rawGet("/v1/events")},
		"bundles":  {api.Config{BundlesBytesMax: slots * tileBytes, Open: true}, tile, tile},
		"bodies": {
			api.Config{BodiesBytesMax: slots * 33 << 10},
			rawPost("/v1/proofs", large, 1),
			rawPost("/v1/proofs", large, 0),
		},
		"waits": {
			api.Config{WaitsMax: slots},
			rawGet("/v1/proofs/" + strings.Repeat("0", 64) + "?wait=committed"),
			rawGet("/v1/proofs/" + knownDigest + "?wait=committed"),
		},
	} {
		t.Run(name, func(t *testing.T) {
			c.cfg.OriginLine = configWithOriginLine().OriginLine

			serveInSynctest(t, newStallingBackend(), c.cfg, func(t *testing.T, l *pipeListener, _ *api.Server) {
				clients := &clientPool{listener: l}
				expect := func(who, ip, request string, want int) {
					t.Helper()
					if got := clients.status(ip, request); got != want {
						t.Errorf("%s gets the status %d, want %d", who, got, want)
					}
				}

				for i := range slots / 4 {
					expect("a site within its share", "2001:db8::1", c.probe, http.StatusOK)
					clients.send(fmt.Sprint("2001:db8::", i), c.hold)
				}
				expect("a site that holds a quarter", "2001:db8::1", c.probe, http.StatusTooManyRequests)
				expect("another address", "192.0.2.1", c.probe, http.StatusOK)

				for i := range slots {
					clients.send(fmt.Sprint("198.51.100.", i), c.hold)
				}
				unknown := fsmtest.Key("unknown")
				expect("an unknown key", "192.0.2.1", withKey(c.probe, unknown), http.StatusTooManyRequests)
				expect("a reader", "2001:db8::1", strings.Replace(c.probe, "\r\n", "\r\nAuthorization: Bearer "+readerToken+"\r\n", 1), http.StatusOK)
				expect("an agent", "2001:db8::1", withKey(c.probe, fsmtest.Key("agent-alice")), http.StatusOK)

				clients.closeAll()
				expect("the site afterward", "2001:db8::1", c.probe, http.StatusOK)
			})
		})
	}
}

func TestSharedLimit_UnfinishedRequestsBlockNoProof(t *testing.T) {
	const connections = 8
	for name, c := range map[string]struct{ ip, request string }{
		"uploads through a local proxy": {"127.0.0.1", rawPost("/v1/proofs", strings.Repeat(" ", 9<<10), 200<<10)},
		"uploads that were refused":     {"127.0.0.1", rawPost("/v1/proofs", strings.Repeat(" ", 65<<10), 9<<10)},
		"bodies that no handler reads":  {"127.0.0.1", rawPost("/healthz", "", 1)},
		"responses that are not read":   {"192.0.2.1", rawGet("/openapi.json")},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := api.Config{ConnectionsMax: connections, BodiesBytesMax: 1}
			serveInSynctest(t, newStallingBackend(), cfg, func(t *testing.T, l *pipeListener, _ *api.Server) {
				clients := &clientPool{listener: l}
				defer clients.closeAll()
				for range connections {
					clients.send(c.ip, c.request)
				}

				largest := rawPost("/v1/proofs", strings.Repeat("x", pci.EnvelopeBytesMax), 0)
				if got := clients.status("127.0.0.1", largest); got != http.StatusOK {
					t.Errorf("a proof gets the status %d, want 200", got)
				}
			})
		})
	}
}

func TestSharedLimit_ConnectionFloodEvictsItself(t *testing.T) {
	serveInSynctest(t, newStallingBackend(), api.Config{Open: true, ConnectionsMax: 8}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		clients := &clientPool{listener: l}
		defer clients.closeAll()

		upload := clients.send("192.0.2.1", rawPost("/v1/proofs", "{", 1))
		for range 32 {
			clients.send("198.51.100.1", "G")
		}

		if response, body := roundTripRaw(t, upload, "}"); response.StatusCode != http.StatusOK {
			t.Errorf("the upload of another address got %d %s", response.StatusCode, body)
		}
	})
}
