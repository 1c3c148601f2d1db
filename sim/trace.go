package sim

import (
	"fmt"
	"hash/crc32"
	"io"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
)

// Trace records every write to the network, so that two runs can be compared. It buffers nothing, because the last
// lines matter most when a run panics or hangs.
type Trace struct {
	mu  sync.Mutex
	out io.Writer
	err error
}

// NewTrace returns a trace that writes to out.
func NewTrace(out io.Writer) *Trace { return &Trace{out: out} }

// Tap is a [world.Config.Tap]. It writes a line with the virtual time, sender, receiver, protocol, length and checksum.
func (t *Trace) Tap(from, to peer.ID, proto protocol.ID, data []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.err != nil {
		return
	}

	now := time.Now().UTC().Format("15:04:05.000000000")
	_, t.err = fmt.Fprintf(t.out, "%s %s %s %s %d %08x\n", now, from, to, proto, len(data), crc32.ChecksumIEEE(data))
}

// Err returns the error that ended the trace early, if any.
func (t *Trace) Err() error {
	t.mu.Lock()
	defer t.mu.Unlock()

	return t.err
}
