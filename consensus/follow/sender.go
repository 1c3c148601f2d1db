package follow

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/merkle"
)

// sender sends entries and seals to a follower. Most streams are idle most of the time, so it is a [periodic.Task] and
// needs no goroutine while it waits.
type sender struct {
	srv                *Server
	stream             Stream
	watchdog           *watchdog // of stream; set before the task starts
	src                Source
	foreign            bool // the follower is in another region
	once               bool // end the stream when there is no more to send
	task               periodic.Task
	last               atomic.Int64  // when the last run with news began, in Unix nanoseconds
	sent               atomic.Int64  // entries that the follower has
	certificatePending atomic.Bool   // see [sparsePosition]
	immediateRuns      *rate.Limiter // limits those for seals and certificates; may be nil

	// Owned by the task's function.
	pos  position
	beat time.Time // when the next heartbeat is due; at first at once, so that the follower knows its position

	ended chan struct{} // closed after the last run
	err   error         // why it was the last run; nil if everything was sent
}

func (srv *Server) newSender(from peer.ID, s Stream, src Source, want *requestBody) *sender {
	p := &sender{
		srv:     srv,
		stream:  s,
		src:     src,
		foreign: srv.cfg.Access != nil && srv.cfg.Access.RegionOf(from) != srv.cfg.Region,
		once:    want.EntriesMax > 0,
		ended:   make(chan struct{}),
		beat:    time.Now(),
		pos:     position{next: want.From, left: merkle.SizeMax, sealsFrom: want.SealsFrom, holds: want.Holds},
	}

	p.sent.Store(want.From)
	if p.once {
		p.pos.left = want.EntriesMax
	}
	if want.Sparse {
		p.pos.sparse.enabled = true
		p.immediateRuns = rate.NewLimiter(immediatePerSecond, immediateBurst)
	}
	return p
}

// A busy region commits many times a second. Without a minimum interval, hundreds of followers would receive as many
// frames with one or two entries each. Seals are sent at once, with all entries before them, because other regions must
// cosign them. After a pause, entries are sent at once, too.
const (
	frameInterval        = 50 * time.Millisecond // within the region
	foreignFrameInterval = time.Second           // to other regions
	// foreignBacklogMax entries do not wait that long, because they must be executed before the next seal can be
	// cosigned.
	foreignBacklogMax = 32

	// On a sparse stream, only so many seals and certificates are sent at once. The others wait like entries.
	immediatePerSecond = 4
	immediateBurst     = 4
)

func (p *sender) notify(size int64, sealed bool) {
	wait := frameInterval
	switch {
	case sealed && (p.immediateRuns == nil || p.immediateRuns.Allow()):
		wait = 0
	case p.foreign && size-p.sent.Load() < foreignBacklogMax:
		wait = foreignFrameInterval
	}

	sinceLast := time.Since(time.Unix(0, p.last.Load()))
	p.task.RunWithin(min(wait, max(0, wait-sinceLast)))
}

// sendNew sends everything that is new, and returns the time until the next heartbeat.
func (p *sender) sendNew() time.Duration {
	began := time.Now()
	for {
		// Set before the ledger is read, so that no certificate after the read is missed.
		p.certificatePending.Store(p.pos.sparse.pending)
		f, err := p.next()
		if err != nil {
			err = p.srv.refuse(p.stream, f, err)
			return p.end(err)
		}

		idle := f.Kind == frameHeartbeat
		if !idle || !time.Now().Before(p.beat) {
			if err := p.srv.writeWatched(p.watchdog, f); err != nil {
				return p.end(err)
			}
			p.beat = time.Now().Add(p.srv.beatInterval(f.Size))
		}

		if !idle {
			p.last.Store(began.UnixNano())
			p.sent.Store(p.pos.next)
			if p.once || !p.pos.ends(f) {
				continue
			}
		}

		if p.once {
			return p.end(nil)
		}
		return max(0, time.Until(p.beat))
	}
}

// beatInterval returns the heartbeat interval. A follower of an empty ledger must soon notice if it waits for the wrong
// peer.
func (srv *Server) beatInterval(size int64) time.Duration {
	if size == 0 {
		return min(heartbeatInterval, emptyAfter/2)
	}
	return heartbeatInterval
}

// end stores the result of the last run and wakes the stream's goroutine.
func (p *sender) end(err error) time.Duration {
	p.err = err
	close(p.ended)
	_ = p.stream.CloseRead()
	return periodic.Done
}

// next returns the next frame and advances the position. Senders at the same position share the frame.
func (p *sender) next() (*frame, error) {
	// Get the channel before the ledger is read, so that no change is missed.
	changed := p.src.Feed.Changed()
	cached, mine := p.srv.cache.after(changed, &p.pos)
	if mine {
		f, err := frameOf(&p.src, &cached.to)
		if err == nil {
			cached.frame = f
		}
		close(cached.done)
	}

	<-cached.done
	if cached.frame == nil {
		return frameOf(&p.src, &p.pos) // each sender makes its own refusal
	}

	// Take over the shared position, but keep this stream's own count of entries that may still be sent.
	left := p.pos.left - (cached.to.next - p.pos.next)
	p.pos = cached.to
	p.pos.left = left
	return cached.frame, nil
}

// cachedFrame is the next frame at a position, until the feed changes. The first sender that needs it makes it, and
// others wait.
type cachedFrame struct {
	changed <-chan struct{} // the feed's
	at      time.Time
	from    position

	done  chan struct{} // closed when the fields below are set
	to    position
	frame *frame // read-only; nil after an error
}

// frameCache contains the last frames. All followers that are up to date need the same ones, so the ledger is read once
// for all of them.
type frameCache struct {
	mu    sync.Mutex
	made  [4]*cachedFrame
	count int
}

// after returns the next frame at pos. If mine is true, the caller must make it.
func (l *frameCache) after(changed <-chan struct{}, pos *position) (m *cachedFrame, mine bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, m := range l.made {
		// A frame expires even without a change, because it contains the age of the ledger.
		if m != nil && m.changed == changed && time.Since(m.at) < frameInterval && m.from.same(pos) {
			return m, false
		}
	}

	m = &cachedFrame{changed: changed, at: time.Now(), from: *pos, done: make(chan struct{}), to: *pos}
	l.made[l.count%len(l.made)] = m
	l.count++
	return m, true
}

// frameOf makes a frame. It opens a view for one frame only, because a slow follower must not keep old state alive.
func frameOf(src *Source, pos *position) (f *frame, err error) {
	var no error // a refusal for the follower is not an error of the view
	err = src.Read(func(v *fsm.View) error {
		f, no = nextFrame(v, src.Age(), pos)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("serve entries: %w", err)
	}
	if no != nil {
		return f, no
	}
	if err := f.compress(); err != nil {
		return f, err
	}

	err = f.encode()
	return f, err
}
