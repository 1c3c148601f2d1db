package netlab

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/internal/periodic"
)

const (
	frameBytesMax = 1 << 17 // the kernel joins segments up to 64 KiB
	framesMax     = 4096    // on their way in one direction
)

// Limit limits the link in both directions, to a rate such as "10mbit".
func (h *Host) Limit(rate string) (undo func()) {
	h.t.Helper()
	const add = "tc qdisc add dev %s root tbf rate %s burst 16k latency 100ms"
	h.Run(add, "eth0", rate)
	h.network.Switch.Run(add, h.Name, rate)

	return func() {
		h.Run("tc qdisc del dev eth0 root")
		h.network.Switch.Run("tc qdisc del dev %s root", h.Name)
	}
}

// Drop loses the packets that come from other hosts. Packets to them still arrive.
func (h *Host) Drop(from ...*Host) (undo func()) {
	h.t.Helper()
	for _, other := range from {
		h.Run("iptables -A INPUT -s %s -j DROP", other.Address)
	}
	return func() { h.Run("iptables -F INPUT") }
}

// MoveBehindNAT moves the host behind a masquerading router. A network has room for one such host.
func (h *Host) MoveBehindNAT() {
	h.t.Helper()
	h.network.Bridge("home", "192.168.1.254/24")
	router := h.network.Host("router")
	router.Connect("home", "eth1", "192.168.1.1/24")
	router.Run("echo 1 >/proc/sys/net/ipv4/ip_forward; iptables -t nat -A POSTROUTING -o eth0 -j MASQUERADE")

	h.network.Switch.Run("ip link set dev %s master home", h.Name)
	h.SetAddress("eth0", "192.168.1.2/24")
	h.Route("192.168.1.1")
}

// Delay holds each frame back, in both directions, until the test ends. Many kernels for virtual machines lack netem,
// so the test's process carries the frames. The network must come from [NewInCurrentNamespace].
func (h *Host) Delay(each time.Duration) {
	h.t.Helper()
	hub := h.network.Switch
	hub.Run("ip link add name %[1]s-in up master lan type veth peer name %[1]s-out", h.Name)
	hub.Run("ip link set dev %[1]s-out up; ip link set dev %[1]s nomaster arp off", h.Name)
	hub.Run("ip link set dev %s-out arp off", h.Name) // or the switch would answer past the delay
	near := h.tap(h.Name)
	far := h.tap(h.Name + "-out")

	var carrying sync.WaitGroup
	carrying.Go(func() { h.carry(near, far, each) })
	carrying.Go(func() { h.carry(far, near, each) })
	h.t.Cleanup(func() {
		_ = near.Close()
		_ = far.Close()
		carrying.Wait()
		hub.Run("ip link del dev %s-in", h.Name)
	})
}

// tap returns a socket for the frames of one of the switch's interfaces.
func (h *Host) tap(name string) *os.File {
	h.t.Helper()
	card, err := net.InterfaceByName(name)
	if err != nil {
		h.t.Fatal(err)
	}
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		h.t.Fatal(err)
	}

	// The header of virtio says which checksums and segments the sender has left to the hardware.
	all := binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL})
	err = errors.Join(
		unix.SetsockoptInt(socket, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1),
		unix.Bind(socket, &unix.SockaddrLinklayer{Protocol: all, Ifindex: card.Index}))
	if err != nil {
		h.t.Fatal(err)
	}
	return os.NewFile(uintptr(socket), name)
}

// carry passes frames on in their order, until from is closed.
func (h *Host) carry(from, to *os.File, delay time.Duration) {
	frames := make(chan frame, framesMax)
	go func() {
		defer close(frames)
		receive(from, func(data []byte) { frames <- frame{time.Now().Add(delay), data} })
	}()

	for f := range frames {
		f.deliver(h.t.Context(), to)
	}
}

// receive calls take with each frame, until from is closed.
func receive(from *os.File, take func(data []byte)) {
	buffer := make([]byte, frameBytesMax)
	for {
		n, err := from.Read(buffer)
		if errors.Is(err, os.ErrClosed) {
			return
		}
		take(slices.Clone(buffer[:n]))
	}
}

// frame is an Ethernet frame on its way, behind a virtio header.
type frame struct {
	due  time.Time
	data []byte
}

// deliver writes the frame when it is due.
func (f frame) deliver(ctx context.Context, to *os.File) {
	_ = periodic.Sleep(ctx, time.Until(f.due))
	_, _ = to.Write(f.data) // a network may lose a frame
}
