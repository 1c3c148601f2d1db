package gateway

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRun_ListensOnlyWhileTokenExists(t *testing.T) {
	check.E2E(t)

	other, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	noError(t, err)
	address := other.Addr().String()
	_, port, _ := net.SplitHostPort(address)
	g := newHome(t, "port: "+port)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { Run(t.Context(), g, govern.New(g), slog.New(slog.DiscardHandler)) })
	await := func(want string, open bool) {
		t.Helper()
		check.Eventually(t, check.Patience, "the gateway's state is "+want, func() bool {
			c, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
			if err == nil {
				_ = c.Close()
			}
			return open == (err == nil) && strings.Contains(fmt.Sprint(awaitState(t.Context(), homedir.Dir(g.Dir), address, func() int { return 1 })), want)
		})
	}

	token := &Token{Agent: "shop", Dir: g.Dir}
	_, err = AddToken(g, token)
	noError(t, err)
	await("address already in use): stop the process", true)
	noError(t, other.Close())
	await("<nil>", true)
	noError(t, RevokeToken(g.Dir, token.ID))
	await("until a token exists", false)
}

// pipeListener is a listener whose connections work in virtual time.
type pipeListener struct {
	net.Listener
	conns chan net.Conn
}

func (p pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-p.conns; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (p pipeListener) Close() error {
	close(p.conns)
	return nil
}

func (p pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	p.conns <- server
	return client, nil
}

// slowModel responds with its text after an hour.
type slowModel string

func (m slowModel) RoundTrip(r *http.Request) (*http.Response, error) {
	select {
	case <-time.After(time.Hour):
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(string(m)))}, nil
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

// newVirtualHarness returns a gateway whose only backend is a peer. The caller must stop it.
func newVirtualHarness(t *testing.T, peer slowModel) (*harness, pipeListener) {
	t.Helper()
	g := newHome(t, "backends: {far: {tier: pool, peer: /p2p/far, models: {m: {}}}}")
	l := pipeListener{conns: make(chan net.Conn)}
	h := &harness{
		gateway: newGateway(g, govern.New(g)),
		t:       t,
		url:     "http://localhost",
		client:  &http.Client{Transport: &http.Transport{DialContext: l.dial, DisableKeepAlives: true}},
	}

	h.registry = models.New(models.Options{
		Dir:    g.Dir,
		Config: g.Models,
		Peer:   func(string) http.RoundTripper { return peer },
	})

	h.secret, h.stop = h.newToken(""), h.serve(t.Context(), l, slog.New(slog.DiscardHandler))
	t.Cleanup(func() { <-time.After(time.Second) }) // net/http waits before it closes a connection with unread bytes
	return h, l
}

// send opens a connection, and sends a text on it. The gateway has done all that it can when send returns.
func (p pipeListener) send(t *testing.T, format string, args ...any) net.Conn {
	t.Helper()
	c, _ := p.dial(t.Context(), "", "")
	t.Cleanup(func() { _ = c.Close() })
	fmt.Fprintf(c, format, args...)
	synctest.Wait()
	return c
}

const postHeaderFormat = "POST " + pathChat + " HTTP/1.1\r\nHost: localhost\r\nX-Api-Key: %s\r\nContent-Length: %d\r\n\r\n"

func TestServe_TimesOutSlowClientButNotSlowBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, l := newVirtualHarness(t, chatResponse)
		defer h.stop()
		if text, _ := h.expectStatus(200, pathChat, requestBody("m", "")); text != chatResponse {
			t.Errorf("after an hour, the client got %s", text)
		}

		began, c := time.Now(), l.send(t, postHeaderFormat+"{", h.secret, 9)
		if text, _ := io.ReadAll(c); !strings.Contains(string(text), "read the request") || time.Since(began) > 2*uploadTimeout+time.Second {
			t.Errorf("a client that stops sending got %q after %v", text, time.Since(began))
		}
	})
}

func TestServe_DropsClientThatDoesNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, l := newVirtualHarness(t, slowModel(chatResponse+strings.Repeat(" ", 1<<16)))
		defer h.stop()
		l.send(t, postHeaderFormat+"%s", h.secret, len(requestBody("m", "")), requestBody("m", ""))
		<-time.After(time.Hour + writeTimeout + time.Second)
		if r := h.awaitRecord(""); !r.Response.Interrupted {
			t.Errorf("the record has %+v, want an interrupted answer", r.Response)
		}
	})
}

func TestServe_EvictsUnauthenticatedConnections(t *testing.T) {
	for name, text := range map[string]string{
		"half a header":   "POST / HT",
		"no body":         fmt.Sprintf(postHeaderFormat, "guess", 1),
		"net/http's path": "OPTIONS * HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n",
	} {
		synctest.Test(t, func(t *testing.T) {
			h, l := newVirtualHarness(t, chatResponse)
			defer h.stop()

			began := time.Now()
			waiting := l.send(t, postHeaderFormat+"%s", h.secret, len(requestBody("m", "")), requestBody("m", ""))
			oldest := l.send(t, "%s", text)
			for range connectionsMax - 2 {
				l.send(t, "%s", text)
			}

			h.expectStatus(200, "/v1/models", "")
			if time.Since(began) > 0 {
				t.Errorf("%s: a client waited for %v", name, time.Since(began))
			}

			_, _ = io.ReadAll(oldest)
			if time.Since(began) > 0 {
				t.Errorf("%s: the gateway kept more than %d connections", name, connectionsMax)
			}
			if _, err := waiting.Read(make([]byte, 1)); err != nil {
				t.Errorf("%s: a client that waited for its model got %v", name, err)
			}
		})
	}
}

func TestServe_LimitsRequestsPerToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, l := newVirtualHarness(t, chatResponse)
		defer h.stop()

		other, began := "Bearer "+h.newToken(""), time.Now()
		for range tokenRequestsMax - 1 {
			l.send(t, postHeaderFormat, h.secret, bodyBytesMax)
		}

		h.expectStatus(200, "/v1/models", "")
		l.send(t, postHeaderFormat, h.secret, bodyBytesMax)
		h.expectStatus(429, "/v1/models", "")
		h.expectStatus(404, pathChat, requestBody("unknown", ""), "Authorization", other)
		if time.Since(began) > 0 {
			t.Errorf("another token waited %v until its request was read", time.Since(began))
		}
	})
}
