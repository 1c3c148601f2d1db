//go:build drills

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Lab creates hosts with networks of their own on one machine. A host is a network namespace, and a network is a
// bridge. The test is connected to every network. A lab needs a user and a network namespace, which `make check-drills`
// creates. It doesn't change the machine's own network, and leaves nothing behind.
type Lab struct {
	t   testing.TB
	dir string // for programs
}

// Host is a machine of a [Lab].
type Host struct {
	lab  *Lab
	name string
}

// NewLab creates a lab. It fails outside of `make check-drills`.
func NewLab(t testing.TB) *Lab {
	t.Helper()
	if os.Getenv("BIZRA_LAB") == "" {
		t.Fatal("this test changes network interfaces; run it with `make check-drills`, which creates separate namespaces")
	}
	return &Lab{t: t, dir: t.TempDir()}
}

func (l *Lab) ip(args ...string) {
	l.t.Helper()
	if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
		l.t.Fatalf("ip %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// Network creates a network, and gives the test an address on it, such as 10.1.0.1/24.
func (l *Lab) Network(name, address string) {
	l.t.Helper()
	l.ip("link", "add", name, "type", "bridge")
	l.t.Cleanup(func() { l.ip("link", "del", name) })
	l.ip("link", "set", name, "up")
	l.address("", name, address)
}

// address sets an address. It skips the time in which IPv6 looks for duplicates.
func (l *Lab) address(host, device, address string) {
	l.t.Helper()
	args := []string{"addr", "add", address, "dev", device}
	if strings.Contains(address, ":") {
		args = append(args, "nodad")
	}
	if host != "" {
		args = append([]string{"-n", host}, args...)
	}
	l.ip(args...)
}

// Host creates a machine without a network.
func (l *Lab) Host(name string) *Host {
	l.t.Helper()
	l.ip("netns", "add", name)
	l.t.Cleanup(func() { l.ip("netns", "del", name) })
	l.ip("-n", name, "link", "set", "lo", "up")
	return &Host{l, name}
}

// Connect adds a network card with an address.
func (h *Host) Connect(network, card, address string) {
	h.lab.t.Helper()
	plug := h.name + "-" + card
	h.lab.ip("link", "add", plug, "type", "veth", "peer", "name", card, "netns", h.name)
	h.lab.t.Cleanup(func() { h.lab.ip("link", "del", plug) }) // otherwise it disappears some time after the host
	h.lab.ip("link", "set", plug, "master", network, "up")
	h.lab.address(h.name, card, address)
	h.lab.ip("-n", h.name, "link", "set", card, "up")
}

// Move replaces the addresses of a card.
func (h *Host) Move(card, address string) {
	h.lab.t.Helper()
	h.lab.ip("-n", h.name, "addr", "flush", "dev", card)
	h.lab.address(h.name, card, address)
}

// Route sets the machine's default route.
func (h *Host) Route(via string) {
	h.lab.t.Helper()
	h.lab.ip("-n", h.name, "route", "add", "default", "via", via)
}

// Docker creates the bridges that Docker creates: docker0 with 172.17.0.1, and one for each further network. They have
// the same addresses on every machine.
func (h *Host) Docker(networks int) {
	h.lab.t.Helper()
	for i := range networks {
		name := fmt.Sprintf("br-%d", i)
		if i == 0 {
			name = "docker0"
		}
		h.lab.ip("-n", h.name, "link", "add", name, "type", "bridge")
		h.lab.address(h.name, name, fmt.Sprintf("172.%d.0.1/16", 17+i))
		h.lab.ip("-n", h.name, "link", "set", name, "up")
	}
}

// Program returns the path of a script that runs a program on this machine.
func (h *Host) Program(program string) string {
	h.lab.t.Helper()
	path := filepath.Join(h.lab.dir, h.name+"-"+filepath.Base(program))
	script := fmt.Sprintf("#!/bin/sh\nexec nsenter --net=/run/netns/%s '%s' \"$@\"\n", h.name, program)
	if err := os.WriteFile(path, []byte(script), 0o700); err != nil { // it must be executable
		h.lab.t.Fatal(err)
	}
	return path
}

// On places a node on a machine before its first start. The node listens on port 4420 of all addresses, and serves HTTP
// on port 8420 of httpIP.
func (n *Node) On(h *Host, httpIP string) {
	n.binary = h.Program(n.r.binary)
	n.http = fmt.Sprintf("%s:8420", httpIP)
	n.listen = "/ip4/0.0.0.0/tcp/4420"
	n.flags = []string{
		"--listen", "/ip4/0.0.0.0/udp/4420/quic-v1", "--listen", "/ip6/::/tcp/4420", "--listen",
		"/ip6/::/udp/4420/quic-v1",
	}
}
