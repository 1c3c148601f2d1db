package localapi

import (
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// TestAccess_AdmitsOnlyFirstBrowser: the address works once, and only in the browser that opened it.
func TestAccess_AdmitsOnlyFirstBrowser(t *testing.T) {
	pages := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "secret") })
	server := httptest.NewUnstartedServer(nil)
	a := newAccess(server.Listener.Addr().String(), "/calls", pages)
	server.Config.Handler = a
	server.Start()
	defer server.Close()

	address := a.address()
	newBrowser := func() *http.Client {
		jar, err := cookiejar.New(nil)
		if err != nil {
			t.Fatal(err)
		}
		return &http.Client{Jar: jar}
	}

	get := func(c *http.Client, url string) (int, string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		if err != nil {
			t.Fatal(err)
		}

		res, err := c.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()

		text, err := io.ReadAll(res.Body)
		if err != nil {
			t.Fatal(err)
		}
		return res.StatusCode, string(text)
	}

	mine, other := newBrowser(), newBrowser()
	for _, step := range []struct {
		what   string
		c      *http.Client
		url    string
		status int
		text   string
	}{
		{"without the key", other, server.URL + "/calls", http.StatusForbidden, "bizra ui"},
		{"with a wrong key", other, server.URL + "/?key=guess", http.StatusForbidden, "bizra ui"},
		{"the first time", mine, address, http.StatusOK, "/calls"},
		{"then", mine, server.URL + "/calls", http.StatusOK, "secret"},
		{"again in the same browser", mine, address, http.StatusOK, "/calls"},
		{"in another browser", other, address, http.StatusForbidden, "bizra ui"},
	} {
		if status, text := get(step.c, step.url); status != step.status || !strings.Contains(text, step.text) {
			t.Errorf("%s: %d %q, want %d and %q", step.what, status, text, step.status, step.text)
		}
	}
}

// TestOwnerOf_FindsUserOfConnection uses the kernel's table with this process as the client, and a table with another
// user.
func TestOwnerOf_FindsUserOfConnection(t *testing.T) {
	check.E2E(t)

	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	client, err := (&net.Dialer{}).DialContext(t.Context(), "tcp4", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	server, err := ownListener{l, isOwn}.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()

	if table, err := os.ReadFile("/proc/net/tcp"); err == nil { // Linux has it
		uid, found := ownerOf(table, netip.MustParseAddrPort(client.LocalAddr().String()), netip.MustParseAddrPort(l.Addr().String()))
		if !found || uid != os.Getuid() {
			t.Errorf("the user of this test is %d, found %v; want %d", uid, found, os.Getuid())
		}
	}

	const table = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:2134 0100007F:D431 01 00000000:00000000 00:00000000 00000000  1000        0 100 1
   1: 0100007F:D431 0100007F:2134 01 00000000:00000000 00:00000000 00000000  1001        0 101 1
`
	at := func(port uint16) netip.AddrPort {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port)
	}
	if binary.NativeEndian.Uint16([]byte{1, 0}) != 1 {
		return // the table is of another processor
	}
	if uid, found := ownerOf([]byte(table), at(0xd431), at(0x2134)); !found || uid != 1001 {
		t.Errorf("the client's user is %d, found %v; want 1001", uid, found)
	}
	if uid, found := ownerOf([]byte(table), at(0xd432), at(0x2134)); found {
		t.Errorf("a client that is not in the table has the user %d", uid)
	}
}
