package api

import (
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
)

func TestAccess_EveryRouteHasRole(t *testing.T) {
	for pattern, role := range RouteRoles() {
		if role == 0 {
			t.Errorf("route %s has no role, want one", pattern)
		}
	}
}

// TestRateLimit_PerAddress: an address that sends too much must not affect others.
func TestRateLimit_PerAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // in real time, a stall would refill the limit
		s, err := New(struct{ Backend }{}, Config{Registry: prometheus.NewRegistry(), RequestsPerSecond: 5})
		if err != nil {
			t.Fatal(err)
		}

		from := func(address string) *httptest.ResponseRecorder {
			r := httptest.NewRequest(http.MethodGet, "/healthz", nil)
			w := httptest.NewRecorder()
			s.Handler().ServeHTTP(w, r.WithContext(connContext(r.Context(), connFrom{
				from: net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(address), 1)),
			})))
			return w
		}

		for i := range 5 {
			if w := from("192.0.2.1"); w.Code != http.StatusOK {
				t.Fatalf("request %d: %d", i, w.Code)
			}
		}

		w := from("192.0.2.1")
		if w.Code != http.StatusTooManyRequests || !strings.Contains(w.Body.String(), "for address 192.0.2.1.") || w.Header().Get("Retry-After") != "1" {
			t.Errorf("%d %s, Retry-After %q", w.Code, w.Body, w.Header().Get("Retry-After"))
		}

		for _, other := range []string{"192.0.2.2", "2001:db8::1"} {
			if w := from(other); w.Code != http.StatusOK {
				t.Errorf("request from %s: %d, want 200", other, w.Code)
			}
		}

		for i := range 20 {
			if w := from("127.0.0.1"); w.Code != http.StatusOK {
				t.Fatalf("request %d of this machine: %d", i, w.Code)
			}
		}
	})
}

type connFrom struct {
	net.Conn
	from net.Addr
}

func (c connFrom) RemoteAddr() net.Addr { return c.from }
