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
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/merkle"
)

// sender sends entries and checkpoints to a follower. Most streams are idle most of the time, so it is a
// [periodic.Task] and needs no goroutine while it waits.
type sender struct {
	srv                *Server
	stream             Stream
	watchdog           *watchdog // of stream; set before the task starts
	src                Source
	cpu                *cpuShare // nil within the region
	foreign            bool      // the follower is in another region
	singlePass         bool      // end the stream when there is nothing more to send
	task               periodic.Task
	lastSendNanos      atomic.Int64  // when the last run that sent data began, in Unix nanoseconds
	sentSize           atomic.Int64  // number of entries that the follower has
	certificatePending atomic.Bool   // copy of pos.sparse.owesCertificate for [Feed.NotifyCertificate]
	immediateLimiter   *rate.Limiter // limits undelayed runs for checkpoints and certificates; may be nil

	// Owned by the task's function.
	pos         streamPosition
	heartbeatAt time.Time // when the next heartbeat is due; the first one at once, to tell the follower it is caught up

	ended chan struct{} // closed after the last run
	err   error         // why it was the last run; nil if everything was sent
}

// newSender returns a sender that serves req from src on stream. The caller must set its watchdog, which enforces the
// write timeout, and start its task.
func (srv *Server) newSender(from peer.ID, stream Stream, src Source, req *requestBody) *sender {
	sending := &sender{
		srv:         srv,
		stream:      stream,
		src:         src,
		cpu:         srv.shareOf(from),
		foreign:     srv.cfg.Access != nil && srv.cfg.Access.RegionOf(from) != srv.cfg.Region,
		singlePass:  req.EntriesMax > 0,
		ended:       make(chan struct{}),
		heartbeatAt: time.Now(),
		pos: streamPosition{
			nextEntry:         req.From,
			remaining:         merkle.SizeMax,
			checkpointSizeMin: req.CheckpointsFrom,
			followerDocument:  req.DocumentDigest,
		},
	}

	sending.sentSize.Store(req.From)
	if sending.singlePass {
		sending.pos.remaining = req.EntriesMax
	}

	// A sparse stream omits checkpoints that follow each other closely, and sends only a few a second without delay.
	if req.Sparse {
		sending.pos.sparse.enabled = true
		sending.immediateLimiter = rate.NewLimiter(immediatePerSecond, immediateBurst)
	}
	return sending
}

// A busy region commits many times a second. Without a minimum interval, hundreds of followers would receive as many
// frames with one or two entries each. Checkpoints are sent at once, with all entries before them, because other
// regions must cosign them. After a pause, entries are sent at once, too.
const (
	frameInterval        = 50 * time.Millisecond // within the region
	foreignFrameInterval = time.Second           // to other regions
	// foreignBacklogMax is the backlog at which entries for another region wait only for frameInterval, because they
	// must be replayed before the next checkpoint can be cosigned.
	foreignBacklogMax = 128

	// On a sparse stream, only this many checkpoints and certificates are sent without delay. The others wait like
	// entries.
	immediatePerSecond = 4
	immediateBurst     = 4
)

// notify schedules the sender's next run after the ledger has changed. size is the ledger's new size, and sealed says
// that there may be a new checkpoint or certificate. That is sent at once, within the stream's rate limit, because
// other regions must cosign it. Entries are batched until the frame interval has passed since the last send. notify
// does not block.
func (s *sender) notify(size int64, sealed bool) {
	wait := frameInterval
	switch {
	case sealed && (s.immediateLimiter == nil || s.immediateLimiter.Allow()):
		wait = 0
	// Another region needs entries only to cosign the next checkpoint, so a small backlog can wait longer.
	case s.foreign && size-s.sentSize.Load() < foreignBacklogMax:
		wait = foreignFrameInterval
	}

	sinceLast := time.Since(time.Unix(0, s.lastSendNanos.Load()))
	s.task.RunWithin(min(wait, max(0, wait-sinceLast)))
}

// sendPending writes all frames that are ready, and a heartbeat if one is due. It is the function of the sender's task,
// and returns the delay until the next heartbeat, or [periodic.Done] if the stream has ended.
func (s *sender) sendPending() time.Duration {
	began := time.Now()
	for {
		// The feed wakes this sender for a new certificate only if this flag is set. Set it before reading the ledger,
		// so that a certificate that arrives after the read is not missed.
		s.certificatePending.Store(s.pos.sparse.owesCertificate)

		var f *frame
		err := s.cpu.run(func() (err error) {
			f, err = s.nextFrame()
			return err
		})
		if err != nil {
			err = s.srv.sendIfRefusal(s.stream, f, err)
			return s.finish(err)
		}

		idle := f.Kind == frameHeartbeat
		if !idle || !time.Now().Before(s.heartbeatAt) {
			if err := s.srv.writeWatched(s.watchdog, f); err != nil {
				return s.finish(err)
			}
			s.heartbeatAt = time.Now().Add(s.heartbeatIntervalFor(f.Size))
		}

		if !idle {
			s.lastSendNanos.Store(began.UnixNano())
			s.sentSize.Store(s.pos.nextEntry)

			// After the last frame, skip the extra read of the ledger: the feed announces the next change. A single
			// pass, which ends the stream instead of waiting, continues until it finds nothing more to send.
			if s.singlePass || !s.pos.isAtEnd(f) {
				continue
			}
		}

		if s.singlePass {
			return s.finish(nil)
		}
		return max(0, time.Until(s.heartbeatAt))
	}
}

// heartbeatIntervalFor returns the heartbeat interval for a ledger of this size.
func (s *sender) heartbeatIntervalFor(size int64) time.Duration {
	switch {
	// A read replica would ping a quiet voter, and a ping costs more than a heartbeat.
	case s.pos.sparse.enabled:
		return p2p.QuietMax * 3 / 4
	// The follower must soon notice if it is waiting for a peer that has nothing; see [Follower.checkHeartbeat].
	case size == 0:
		return emptyPeerAgeMax / 2
	default:
		return heartbeatInterval
	}
}

// finish records why the sender has ended, and wakes the goroutine that serves the stream. It returns [periodic.Done],
// which stops the task.
func (s *sender) finish(err error) time.Duration {
	s.err = err
	close(s.ended)
	_ = s.stream.CloseRead() // unblocks awaitDisconnect
	return periodic.Done
}

// nextFrame returns the next frame and advances the position. Senders at the same position share one frame: the first
// one builds it, and the others wait for it.
func (s *sender) nextFrame() (*frame, error) {
	// The ledger's next change closes this channel, so it identifies the current state in the cache. Get it before the
	// ledger is read, so that no change is missed.
	changed := s.src.Feed.Changed()
	cached, mustBuild := s.srv.cache.lookupOrReserve(changed, &s.pos)
	if mustBuild {
		f, err := prepareFrame(&s.src, &cached.posAfter)
		if err == nil {
			cached.frame = f
		}
		close(cached.done)
	}

	<-cached.done
	if cached.frame == nil {
		// Failures are not shared. One failed read must not end all streams, and each sender modifies its refusal
		// frame.
		return prepareFrame(&s.src, &s.pos)
	}

	// Take over the shared position, but keep this stream's own count of entries that may still be sent.
	remaining := s.pos.remaining - (cached.posAfter.nextEntry - s.pos.nextEntry)
	s.pos = cached.posAfter
	s.pos.remaining = remaining
	return cached.frame, nil
}

// cachedFrame is the next frame at a position. It is valid until the feed changes. The first sender that needs it
// builds it, and the others wait for done.
type cachedFrame struct {
	feedChanged <-chan struct{} // the feed's channel when the frame was reserved
	createdAt   time.Time
	posBefore   streamPosition

	done     chan struct{} // closed when the fields below are set
	posAfter streamPosition
	frame    *frame // read-only; nil after an error
}

// sendCache holds the most recently built frames. All followers that are caught up need the same ones, so the ledger is
// read once for all of them.
type sendCache struct {
	mu     sync.Mutex
	recent [4]*cachedFrame // ring buffer
	count  int
}

// lookupOrReserve returns the cached frame at pos for the current state of the ledger. changed, the channel from
// [Feed.Changed], identifies that state, because each change replaces it. On a miss, it reserves a new one and sets
// mustBuild. The caller must then build the frame and close its done channel.
func (c *sendCache) lookupOrReserve(
	changed <-chan struct{}, pos *streamPosition,
) (cached *cachedFrame, mustBuild bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, cached := range c.recent {
		// A frame expires even if the ledger has not changed, because it says how stale this node's copy is.
		if cached != nil && cached.feedChanged == changed && time.Since(cached.createdAt) < frameInterval &&
			cached.posBefore.hasSameNextFrame(pos) {
			return cached, false
		}
	}

	cached = &cachedFrame{
		feedChanged: changed,
		createdAt:   time.Now(),
		posBefore:   *pos,
		done:        make(chan struct{}),
		posAfter:    *pos,
	}
	c.recent[c.count%len(c.recent)] = cached
	c.count++
	return cached, true
}

// prepareFrame builds, compresses and encodes the next frame at pos, and advances pos. It opens a view for one frame
// only, because a slow follower must not keep old state alive. With a [*refusalError], it also returns the frame in
// which to send the refusal.
func prepareFrame(src *Source, pos *streamPosition) (f *frame, err error) {
	var buildErr error // a refusal for the follower is not an error of the view
	err = src.Read(func(v *fsm.View) error {
		f, buildErr = buildNextFrame(v, src.Age(), pos)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("serve entries: %w", err)
	}
	if buildErr != nil {
		return f, buildErr
	}
	if err := f.compress(); err != nil {
		return f, err
	}

	err = f.encode()
	return f, err
}
