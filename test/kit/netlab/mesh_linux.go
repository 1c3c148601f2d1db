package netlab

import (
	"encoding/binary"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Offsets in a frame that a tap has read.
const (
	typeOffset     = 10 + 12 // after the virtio header and two hardware addresses
	packetOffset   = typeOffset + 2
	receiverOffset = packetOffset + 19 // the last byte of the IPv4 destination
)

// Mesh is a second network, in which each pair of hosts has its own delay. As for [Host.Delay], the test's process
// carries the frames. It carries only IPv4.
type Mesh struct {
	frames atomic.Int64
	late   atomic.Int64 // nanoseconds, of all frames together
}

// Mesh gives each host a card eth1 with the address [MeshAddress] of its position. delay returns the one-way delay
// between two positions. Many goroutines call observe, each time with one IP packet. The network must come from
// [NewInCurrentNamespace].
func (n *Network) Mesh(hosts []*Host, delay func(from, to int) time.Duration, observe func(packet []byte)) *Mesh {
	n.t.Helper()
	mesh := &Mesh{}
	taps := make([]*os.File, len(hosts))
	for i, h := range hosts {
		plug := h.Name + "-mesh"
		n.Switch.Run("ip link add name %s up type veth peer name eth1 netns %s", plug, h.pid)

		// All cards have the same hardware address, so they need no ARP. With one segment for each frame, observe sees
		// the packets that a wire would carry.
		h.Run("ip link set dev eth1 address 02:00:00:00:00:02 arp off gso_max_segs 1 up")
		h.Run("ip address add %s/24 dev eth1", MeshAddress(i))
		taps[i] = h.tap(plug)
	}

	var carrying sync.WaitGroup
	for from, tap := range taps {
		// Each link has its own queue, so that a frame for a distant host does not hold up one for a near host.
		links := make([]chan frame, len(hosts))
		for to := range links {
			links[to] = make(chan frame, framesMax)
			carrying.Go(func() {
				for f := range links[to] {
					f.deliver(n.t.Context(), taps[to])
					mesh.frames.Add(1)
					mesh.late.Add(int64(time.Since(f.due)))
				}
			})
		}

		carrying.Go(func() {
			receive(tap, func(data []byte) {
				if to, ok := receiverOf(data, len(hosts)); ok {
					links[to] <- frame{time.Now().Add(delay(from, to)), data}
					observe(data[packetOffset:])
				}
			})
			for _, link := range links {
				close(link)
			}
		})
	}

	n.t.Cleanup(func() {
		for _, tap := range taps {
			_ = tap.Close()
		}
		carrying.Wait()
	})
	return mesh
}

// MeshAddress returns the address of the host at a position of a [Mesh].
func MeshAddress(position int) string { return fmt.Sprintf("10.9.0.%d", firstAddress+position) }

// receiverOf returns the position of the host that a frame is for, or false if it is for none.
func receiverOf(data []byte, hosts int) (position int, ok bool) {
	if len(data) <= receiverOffset || binary.BigEndian.Uint16(data[typeOffset:]) != unix.ETH_P_IP {
		return 0, false
	}
	position = int(data[receiverOffset]) - firstAddress
	return position, 0 <= position && position < hosts
}

// Lateness returns the mean time by which the frames so far have exceeded their delay. It grows on a busy machine.
func (m *Mesh) Lateness() time.Duration {
	return time.Duration(m.late.Load() / max(1, m.frames.Load()))
}
