package memnet

import (
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	pool "github.com/libp2p/go-buffer-pool"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/protocol"
)

// stream is one end of a stream.
type stream struct {
	conn    *conn
	proto   protocol.ID
	dir     network.Direction
	opened  time.Time
	id      string
	in, out *pipe
}

var _ network.Stream = (*stream)(nil)

func newStreams(c *conn, p protocol.ID) (near, far *stream) {
	there := newPipe(c, p)
	back := newPipe(c.far, p)
	id := strconv.FormatUint(c.host.net.ids.Add(1), 10)
	now := time.Now()
	near = &stream{conn: c, proto: p, dir: network.DirOutbound, opened: now, id: id, in: back, out: there}
	far = &stream{conn: c.far, proto: p, dir: network.DirInbound, opened: now, id: id, in: there, out: back}
	return near, far
}

func (s *stream) Read(b []byte) (int, error)  { return s.in.read(b) }
func (s *stream) Write(b []byte) (int, error) { return s.out.write(b) }
func (s *stream) CloseWrite() error           { s.out.closeWrite(); return nil }

func (s *stream) CloseRead() error {
	if s.in.failReads(network.ErrReset) && !s.conn.host.poweredOff.Load() {
		s.conn.host.net.scheduler.callAfter(s.conn.latency, func() { s.in.failWrites() })
	}
	return nil
}

func (s *stream) Close() error {
	s.out.closeWrite()
	s.conn.removeStream(s)
	return s.CloseRead()
}

func (s *stream) Reset() error { return s.ResetWithError(network.StreamNoError) }

// ResetWithError ends both directions at once, and one latency later at the other end.
func (s *stream) ResetWithError(code network.StreamErrorCode) error {
	s.end(&network.StreamError{ErrorCode: code})
	return nil
}

// end makes reads and writes fail, and one latency later those of the other end as well.
func (s *stream) end(err error) {
	ended := s.in.failReads(err)
	s.conn.removeStream(s)
	abandoned := s.out.failWrites()
	if (!abandoned && !ended) || s.conn.host.poweredOff.Load() {
		return
	}

	in := s.in
	out := s.out
	s.conn.host.net.scheduler.callAfter(s.conn.latency, func() {
		out.failReads(remoteError(err))
		in.failWrites()
	})
}

// libp2pCodeMax is above all reset codes that libp2p defines.
const libp2pCodeMax = 0x2fff

// remoteError returns what the other end reads after a stream has ended. Only an application's own reset codes arrive,
// and the one with which a server says that it is at capacity.
func remoteError(local error) error {
	reset, ok := errors.AsType[*network.StreamError](local)
	if ok && (reset.ErrorCode > libp2pCodeMax || reset.ErrorCode == network.StreamRateLimited) {
		return &network.StreamError{ErrorCode: reset.ErrorCode, Remote: true}
	}
	return network.ErrReset
}

func (s *stream) SetDeadline(t time.Time) error {
	s.in.setReadDeadline(t)
	s.out.setWriteDeadline(t)
	return nil
}

func (s *stream) SetReadDeadline(t time.Time) error  { s.in.setReadDeadline(t); return nil }
func (s *stream) SetWriteDeadline(t time.Time) error { s.out.setWriteDeadline(t); return nil }
func (s *stream) ID() string                         { return s.id }
func (s *stream) Protocol() protocol.ID              { return s.proto }
func (s *stream) SetProtocol(p protocol.ID) error    { s.proto = p; return nil }
func (s *stream) Conn() network.Conn                 { return s.conn }
func (s *stream) Scope() network.StreamScope         { return &network.NullScope{} }
func (s *stream) Stat() network.Stats                { return network.Stats{Direction: s.dir, Opened: s.opened} }

// pipe is one direction of a stream. It holds the data that was written and not yet read.
type pipe struct {
	conn  *conn // the writer's end
	proto protocol.ID

	mu            sync.Mutex
	changed       sync.Cond // for waiting readers and writers; its lock is mu
	segments      []segment
	unread        int       // bytes
	readers       int       // waiting
	wakeAt        time.Time // when the scheduler wakes those who wait; zero: not scheduled
	finished      bool      // the writer has closed the stream; what it wrote still arrives
	abandoned     bool      // writes fail
	readErr       error     // reads fail with this error
	eofAt         time.Time
	readDeadline  time.Time
	writeDeadline time.Time
}

type segment struct {
	at      time.Time // when it arrives
	data    []byte    // the unread part of buffer
	buffer  []byte    // belongs to the pool
	started bool      // whether a part has been read
}

func newSegment(at time.Time, b []byte) segment {
	buffer := pool.Get(len(b))
	copy(buffer, b)
	return segment{at: at, data: buffer, buffer: buffer}
}

func newPipe(writer *conn, proto protocol.ID) *pipe {
	p := &pipe{conn: writer, proto: proto}
	p.changed.L = &p.mu
	return p
}

func (p *pipe) isCut() bool { return p.conn.host.net.isCut(p.conn.host.id, p.conn.far.host.id) }

func (p *pipe) read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for {
		n, at, err := p.readArrived(b)
		if n > 0 || err != nil {
			return n, err
		}
		p.scheduleWake(at)
		p.readers++
		p.changed.Wait()
		p.readers--
	}
}

// scheduleWake schedules a wake-up for those who wait, unless at is zero. The caller holds mu.
func (p *pipe) scheduleWake(at time.Time) {
	wakesInTime := !p.wakeAt.IsZero() && !at.Before(p.wakeAt)
	if at.IsZero() || wakesInTime {
		return
	}
	p.wakeAt = at
	p.conn.host.net.scheduler.wakeAt(at, p)
}

// onWakeUp is called by the scheduler and wakes the readers.
func (p *pipe) onWakeUp() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !time.Now().Before(p.wakeAt) {
		p.wakeAt = time.Time{}
	}
	p.changed.Broadcast()
}

// readArrived reads data that has arrived. If there is none, it returns the time to try again, or zero to wait for the
// next write. The caller holds mu.
func (p *pipe) readArrived(b []byte) (n int, at time.Time, err error) {
	now := time.Now()
	if p.readErr != nil {
		return 0, at, p.readErr
	}
	if !p.readDeadline.IsZero() && !now.Before(p.readDeadline) {
		return 0, at, os.ErrDeadlineExceeded
	}

	switch {
	case p.isCut():
		// Nothing arrives. Network.Partition wakes the readers when it restores the link.
	case len(p.segments) > 0:
		at = p.segments[0].at
		if !now.Before(at) {
			return p.copyOut(b, now), at, nil
		}
	case p.finished:
		at = p.eofAt
		if !now.Before(at) {
			return 0, at, io.EOF
		}
	}

	if !p.readDeadline.IsZero() && (at.IsZero() || p.readDeadline.Before(at)) {
		at = p.readDeadline
	}
	return 0, at, nil
}

// copyOut copies as much as fits from the segments that have arrived. The caller holds mu.
func (p *pipe) copyOut(b []byte, now time.Time) (n int) {
	for len(p.segments) > 0 && n < len(b) && !now.Before(p.segments[0].at) {
		s := &p.segments[0]
		k := copy(b[n:], s.data)
		n += k
		s.started = true
		s.data = s.data[k:]
		if len(s.data) == 0 {
			pool.Put(s.buffer)
			*s = segment{}
			p.segments = p.segments[1:]
		}
	}

	if len(p.segments) == 0 {
		p.segments = nil
	}

	p.unread -= n
	p.changed.Broadcast()
	return n
}

func (p *pipe) write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	cfg := &p.conn.host.net.cfg
	for {
		switch {
		case p.abandoned || p.finished:
			return 0, network.ErrReset
		case !p.writeDeadline.IsZero() && !time.Now().Before(p.writeDeadline):
			return 0, os.ErrDeadlineExceeded
		case p.unread > 0 && p.unread+len(b) > cfg.WindowBytes:
			p.scheduleWake(p.writeDeadline)
			p.changed.Wait()
			continue
		}

		if cfg.Tap != nil {
			cfg.Tap(p.conn.host.id, p.conn.far.host.id, p.proto, b)
		}
		if p.readErr == nil { // otherwise the writer does not know yet, as over a real network
			p.send(b)
		}
		return len(b), nil
	}
}

// sendSlowly queues a write in pieces, which arrive one after another from a time on. The caller holds mu.
func (p *pipe) sendSlowly(b []byte, at time.Time, bytesPerSecond int) {
	const pieceBytes = 8 << 10
	for piece := range slices.Chunk(b, pieceBytes) {
		at = at.Add(time.Duration(len(piece)) * time.Second / time.Duration(bytesPerSecond))
		p.segments = append(p.segments, newSegment(at, piece))
		p.unread += len(piece)
		p.scheduleWake(p.segments[0].at)
	}
}

// send queues a write for delivery. The caller holds mu.
func (p *pipe) send(b []byte) {
	impairment := p.conn.host.net.impairmentOf(p)
	at := p.arrivalTime(impairment.Delay)

	// A stream is ordered, so a write cannot arrive before the previous one.
	if k := len(p.segments); k > 0 && at.Before(p.segments[k-1].at) {
		at = p.segments[k-1].at
	}

	if impairment.BytesPerSecond > 0 {
		p.sendSlowly(b, at, impairment.BytesPerSecond)
		return
	}

	p.segments = append(p.segments, newSegment(at, b))
	p.unread += len(b)
	if k := len(p.segments); impairment.Swap && k > 1 && !p.segments[k-2].started {
		last := &p.segments[k-1]
		before := &p.segments[k-2]
		last.data, before.data = before.data, last.data
		last.buffer, before.buffer = before.buffer, last.buffer
	}

	if impairment.Duplicate {
		p.segments = append(p.segments, newSegment(at, b))
		p.unread += len(b)
	}
	if p.readers > 0 { // later readers see the segment themselves
		p.scheduleWake(p.segments[0].at)
	}
}

// retransmit makes all queued data arrive no later than a write without impairment would.
func (p *pipe) retransmit() {
	p.mu.Lock()
	defer p.mu.Unlock()

	latest := p.arrivalTime(0)
	for i := range p.segments {
		if p.segments[i].at.After(latest) {
			p.segments[i].at = latest
		}
	}
	p.changed.Broadcast()
}

// arrivalTime returns when something written now arrives.
func (p *pipe) arrivalTime(delay time.Duration) time.Time {
	return p.conn.host.net.scheduler.roundUp(time.Now().Add(p.conn.latency+delay), tick)
}

// closeWrite ends writing. Data that was already written still arrives.
func (p *pipe) closeWrite() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.finished || p.readErr != nil || p.conn.host.poweredOff.Load() {
		return
	}
	p.finished = true
	p.eofAt = p.arrivalTime(0)
	p.changed.Broadcast()
}

// failWrites makes writes fail. It reports whether they did not fail before.
func (p *pipe) failWrites() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.abandoned
	p.abandoned = true
	p.changed.Broadcast()
	return !before
}

// failReads makes reads fail and drops unread data. It reports whether reads did not fail before.
func (p *pipe) failReads(err error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.readErr != nil {
		return false
	}
	p.readErr = err
	p.segments = nil
	p.unread = 0
	p.changed.Broadcast()
	return true
}

func (p *pipe) unreadBytes() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.unread
}

func (p *pipe) wakeReaders() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changed.Broadcast()
}

func (p *pipe) setReadDeadline(t time.Time) {
	if !t.IsZero() {
		t = p.conn.host.net.scheduler.roundUp(t, deadlineTick)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readDeadline = t
	p.changed.Broadcast()
}

func (p *pipe) setWriteDeadline(t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writeDeadline = t
	if p.unread > 0 { // otherwise no writer waits, and the reader would wake for nothing
		p.changed.Broadcast()
	}
}
