// Package netlab creates multiple test hosts on one Linux machine. Each host is a network namespace with its own name
// and address, connected by a bridge.
//
// Everything runs in a dedicated user namespace, so it does not require root, affects nothing outside it, and is
// cleaned up when the test process exits. The hosts share the file system and clock. The package requires unshare,
// nsenter and ip, plus tc and iptables for fault injection.
package netlab

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

const firstAddress = 11 // the last byte of the first host's address

// Network is a bridge with hosts. It is not safe for concurrent use.
type Network struct {
	// Switch has the bridge, and for each host an interface with the host's name.
	Switch *Host

	t      testing.TB
	hosts  map[string]*Host
	inside bool // the test's own process is on the switch
}

// Host is a network namespace. Its interface is eth0.
type Host struct {
	Name    string
	Address string // such as 10.0.0.11

	t       testing.TB
	network *Network
	pid     string // of the process that keeps the namespace alive
}

// New returns a network without hosts. It skips the test on a system that allows no namespaces.
func New(t testing.TB) *Network {
	t.Helper()
	requireNamespaces(t)

	n := newNetwork(t)
	n.Switch.hold(exec.Command("unshare", "--user", "--map-root-user", "--net", "--uts"))
	n.Switch.Run("ip link add lan type bridge; ip link set lan up")
	return n
}

// requireNamespaces skips the test on a system that allows no namespaces.
func requireNamespaces(t testing.TB) {
	t.Helper()
	probe := exec.Command("unshare", "--user", "--map-root-user", "--net", "--uts",
		"ip", "link", "add", "lan", "type", "bridge")
	if out, err := probe.CombinedOutput(); err != nil {
		//nolint:forbidigo // many containers and some distributions forbid user namespaces
		t.Skipf("this test needs network namespaces, and the programs unshare and ip: %v: %s", err, out)
	}
}

// NewInCurrentNamespace returns a network whose switch is the test's own namespace, so that the test reaches the hosts
// from 10.0.0.1. A process cannot enter a user namespace once it has threads, so `make check-drills` starts it in one.
func NewInCurrentNamespace(t testing.TB) *Network {
	t.Helper()
	if os.Getenv("BIZRA_LAB") == "" {
		t.Fatal("this test changes network interfaces; `make check-drills` runs it in namespaces of its own")
	}

	n := newNetwork(t)
	n.inside = true
	n.Switch.pid = strconv.Itoa(os.Getpid())
	n.Switch.Run("echo 0 >/proc/sys/net/ipv4/ip_forward")
	n.Bridge("lan", "10.0.0.1/24")
	return n
}

func newNetwork(t testing.TB) *Network {
	n := &Network{t: t, hosts: map[string]*Host{}}
	n.Switch = &Host{Name: "switch", t: t, network: n}
	return n
}

// Bridge adds a further network, on which the switch has an address such as 10.1.0.1/24.
func (n *Network) Bridge(name, address string) {
	n.t.Helper()

	// Without a hardware address of its own, a bridge changes it whenever its ports change.
	n.Switch.Run("ip link add name %s address 02:00:00:00:00:01 up type bridge", name)
	n.t.Cleanup(func() { n.Switch.Run("ip link del dev %s", name) })
	n.Switch.SetAddress(name, address)
}

// Host returns the host with a name of at most 15 bytes. The first call creates it, with the next free address.
func (n *Network) Host(name string) *Host {
	n.t.Helper()
	if host, ok := n.hosts[name]; ok {
		return host
	}

	address := fmt.Sprintf("10.0.0.%d/24", firstAddress+len(n.hosts))
	host := n.NewUnpluggedHost(name)
	host.Connect("lan", "eth0", address)
	host.Route("10.0.0.1")
	return host
}

// NewUnpluggedHost creates a host that has only its loopback interface.
func (n *Network) NewUnpluggedHost(name string) *Host {
	n.t.Helper()
	host := &Host{Name: name, t: n.t, network: n}
	host.hold(n.Switch.Command("unshare", "--net", "--uts"))
	host.Run("hostname %s; ip link set lo up", name)
	n.hosts[name] = host
	return host
}

// Connect gives the host a card on a bridge, with an address such as 10.1.0.11/24.
func (h *Host) Connect(bridge, card, address string) {
	h.t.Helper()
	plug := strings.TrimSuffix(h.Name+"-"+card, "-eth0")
	h.network.Switch.Run("ip link add name %s type veth peer name %s netns %s", plug, card, h.pid)
	h.network.Switch.Run("ip link set dev %s master %s up", plug, bridge)

	// By itself, the plug disappears only some time after the host, and the next test may need its name.
	h.t.Cleanup(func() { h.network.Switch.Run("ip link del dev %s", plug) })
	h.SetAddress(card, address)
	h.Run("ip link set dev %s up", card)
}

// SetAddress replaces the addresses of a card, and makes the new one the host's Address.
func (h *Host) SetAddress(card, address string) {
	h.t.Helper()
	h.Address, _, _ = strings.Cut(address, "/")
	if strings.Contains(address, ":") {
		address += " nodad" // skips the time in which IPv6 looks for duplicates
	}
	h.Run("ip address flush dev %s scope global; ip address add %s dev %s", card, address, card)
}

// Route sets the host's default route.
func (h *Host) Route(via string) {
	h.t.Helper()
	h.Run("ip route replace default via %s", via)
}

// Program returns the path of a script that becomes a program on the host, with the same process ID.
func (h *Host) Program(program string) string {
	h.t.Helper()
	path := filepath.Join(h.t.TempDir(), filepath.Base(program))
	script := "#!/bin/sh\nexec '" + strings.Join(h.Command(program).Args, "' '") + "' \"$@\"\n"
	if err := os.WriteFile(path, []byte(script), 0o700); err != nil { //nolint:gosec // it must be executable
		h.t.Fatal(err)
	}
	return path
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
	enter := []string{"--target", h.pid, "--net", "--uts"}
	if !h.network.inside {
		enter = append(enter, "--user", "--preserve-credentials")
	}

	enter = append(enter, program)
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
