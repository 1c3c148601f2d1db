// Package netlab gives a test several hosts on one Linux machine. Each host is a network namespace with its own name
// and address, and a bridge connects them.
//
// Everything lives in a user namespace of its own, so it needs no root, changes nothing outside, and ends with the
// test's process. The hosts share the file system and the clock. The package needs unshare, nsenter and ip.
package netlab

import (
	"bufio"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
)

const firstAddress = 11 // the last byte of the first host's address

// Network is a bridge with hosts. It is not safe for concurrent use.
type Network struct {
	// Switch has the bridge, and for each host an interface with the host's name.
	Switch *Host

	t     testing.TB
	hosts map[string]*Host
}

// Host is a network namespace. Its interface is eth0.
type Host struct {
	Name    string
	Address string // such as 10.0.0.11

	t   testing.TB
	pid string // of the process that keeps the namespace alive
}

// New returns a network without hosts. It skips the test on a system that allows no namespaces.
func New(t testing.TB) *Network {
	t.Helper()
	unshare := []string{"--user", "--map-root-user", "--net", "--uts"}
	probe := exec.Command("unshare", append(unshare, "ip", "link", "add", "lan", "type", "bridge")...) //nolint:gosec // constants
	if out, err := probe.CombinedOutput(); err != nil {
		//nolint:forbidigo // many containers and some distributions forbid user namespaces
		t.Skipf("this test needs network namespaces, and the programs unshare and ip: %v: %s", err, out)
	}

	n := &Network{Switch: &Host{Name: "switch", t: t}, t: t, hosts: map[string]*Host{}}
	n.Switch.hold(exec.Command("unshare", unshare...))
	n.Switch.Run("ip link add lan type bridge; ip link set lan up")
	return n
}

// Host returns the host with a name of at most 15 bytes. The first call creates it, with the next free address.
func (n *Network) Host(name string) *Host {
	n.t.Helper()
	if host, ok := n.hosts[name]; ok {
		return host
	}

	host := &Host{Name: name, Address: fmt.Sprint("10.0.0.", firstAddress+len(n.hosts)), t: n.t}
	host.hold(n.Switch.Command("unshare", "--net", "--uts"))
	n.hosts[name] = host

	n.Switch.Run("ip link add name %s type veth peer name eth0 netns %s", name, host.pid)
	n.Switch.Run("ip link set dev %s master lan up", name)
	host.Run("hostname %s; ip link set lo up; ip link set eth0 up", name)
	host.Run("ip address add %s/24 dev eth0; ip route add default via 10.0.0.1", host.Address)
	return host
}

// hold completes and starts a command of unshare. The process ends when its input is closed, also if the test is
// killed.
func (h *Host) hold(unshare *exec.Cmd) {
	h.t.Helper()
	unshare.Args = append(unshare.Args, "sh", "-c", "echo; exec cat")
	input, err := unshare.StdinPipe()
	if err != nil {
		h.t.Fatal(err)
	}

	output, err := unshare.StdoutPipe()
	if err != nil {
		h.t.Fatal(err)
	}
	if err := unshare.Start(); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() {
		_ = input.Close()
		_ = unshare.Wait()
	})

	// Before the first line, the process may still be in the namespaces of its parent.
	if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		h.t.Fatalf("create the host %s: %v", h.Name, err)
	}
	h.pid = strconv.Itoa(unshare.Process.Pid)
}

// Command returns a command that runs on the host.
func (h *Host) Command(program string, args ...string) *exec.Cmd {
	enter := []string{"--target", h.pid, "--user", "--preserve-credentials", "--net", "--uts", program}
	return exec.Command("nsenter", append(enter, args...)...) //nolint:gosec // the test chooses the command
}

// Run runs a shell script on the host, and returns its output. The test ends if a command fails.
func (h *Host) Run(format string, args ...any) string {
	h.t.Helper()
	script := fmt.Sprintf(format, args...)
	out, err := h.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		h.t.Fatalf("%s$ %s: %v\n%s", h.Name, script, err, out)
	}
	return strings.TrimSpace(string(out))
}
