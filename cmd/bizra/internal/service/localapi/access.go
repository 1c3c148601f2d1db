package localapi

import (
	"bytes"
	"crypto/rand"
	"crypto/subtle"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// browserAccess admits only the browser that opens the address from `bizra ui`. Other users of this machine can reach
// the port too.
type browserAccess struct {
	host, cookie string
	secret       string // value of the cookie
	first        string // path of the first page
	pages        http.Handler

	mu sync.Mutex
	// key is in the first address. It is "" after its use, because other users can see the browser's arguments.
	key string
}

func newAccess(host, first string, pages http.Handler) *browserAccess {
	_, port, _ := strings.Cut(host, ":") // a listener's address always has a port
	return &browserAccess{
		host:   host,
		cookie: "bizra-" + port,
		secret: rand.Text(),
		first:  first,
		pages:  pages,
		key:    rand.Text(),
	}
}

func (a *browserAccess) address() string { return "http://" + a.host + "/?key=" + a.key }

// A browser sends a strict cookie only if the request comes from a page of the same site. So the first response is a
// page that leads to the next one, and not a redirect.
const entrance = `<!doctype html><title>bizra</title><meta http-equiv="refresh" content="0;url=%[1]s">` +
	`<a href="%[1]s">Continue</a>`

// ServeHTTP implements [http.Handler].
func (a *browserAccess) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c, err := r.Cookie(a.cookie)
	known := err == nil && subtle.ConstantTimeCompare([]byte(c.Value), []byte(a.secret)) == 1
	key := r.URL.Query().Get("key")
	switch {
	case known && key == "":
		a.pages.ServeHTTP(w, r)
	case known, r.URL.Path == "/" && a.redeemKey(key):
		http.SetCookie(w, &http.Cookie{ //nolint:gosec // there is no TLS on loopback
			Name: a.cookie, Value: a.secret, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode,
		})
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("Referrer-Policy", "no-referrer")
		_, _ = fmt.Fprintf(w, entrance, a.first) // an error means that the browser has gone
	default:
		http.Error(w, "This link can only be used once, in one browser. Run `bizra ui` again.", http.StatusForbidden)
	}
}

// redeemKey reports whether a key is the one in the address. The key works only once.
func (a *browserAccess) redeemKey(key string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.key == "" || subtle.ConstantTimeCompare([]byte(key), []byte(a.key)) != 1 {
		return false
	}
	a.key = ""
	return true
}

// ownListener drops connections from other users of this machine. For the pages, the key and cookie of [browserAccess]
// are not enough: browsers send cookies to every port of a host, so another user could steal one with a page on another
// port.
type ownListener struct {
	net.Listener
	isOwn func(net.Conn) bool
}

// Accept implements [net.Listener].
func (l ownListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if l.isOwn(c) {
			return c, nil
		}
		_, _ = io.WriteString(c, notOwn) // the connection is new, so this does not block
		_ = c.Close()
	}
}

const (
	notOwn = "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\nOnly local processes owned by the user running " +
		"bizra can connect.\n"
	// tableReads is how often a connection is looked up. The kernel may leave out a line while other connections open
	// and close.
	tableReads = 3
)

// isOwn reports whether the kernel says that a TCP connection is from this user or from root. An IPv6 socket can
// connect to an IPv4 address too.
func isOwn(c net.Conn) bool {
	if runtime.GOOS != "linux" { // elsewhere, only the cookie protects the pages
		return true
	}

	client, _ := netip.ParseAddrPort(c.RemoteAddr().String()) // an invalid address is in no table
	server, _ := netip.ParseAddrPort(c.LocalAddr().String())
	mapped := func(a netip.AddrPort) netip.AddrPort {
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr().As16()), a.Port())
	}
	for range tableReads {
		table, _ := os.ReadFile("/proc/net/tcp") // nobody is in a table that cannot be read
		uid, found := ownerOf(table, client, server)
		if !found {
			table, _ = os.ReadFile("/proc/net/tcp6")
			uid, found = ownerOf(table, mapped(client), mapped(server))
		}
		if found {
			return uid == 0 || uid == os.Getuid()
		}
	}

	return false
}

// ownerOf returns the user who owns a connection in the kernel's table. It ignores a socket that its owner has closed:
// that has no inode, and the table may list it as root's.
func ownerOf(table []byte, client, server netip.AddrPort) (uid int, found bool) {
	const local, remote, user, inode = 1, 2, 7, 9 // columns
	from := kernelAddress(client)
	to := kernelAddress(server)
	for line := range bytes.Lines(table) {
		f := bytes.Fields(line)
		if len(f) > inode && string(f[local]) == from && string(f[remote]) == to && string(f[inode]) != "0" {
			uid, err := strconv.Atoi(string(f[user]))
			return uid, err == nil
		}
	}

	return 0, false
}

// kernelAddress formats an address as the kernel does, with each four bytes in the processor's order.
func kernelAddress(a netip.AddrPort) string {
	ip := a.Addr().AsSlice()
	if binary.NativeEndian.Uint16([]byte{1, 0}) == 1 {
		for word := range slices.Chunk(ip, 4) {
			slices.Reverse(word)
		}
	}
	return fmt.Sprintf("%X:%04X", ip, a.Port())
}
