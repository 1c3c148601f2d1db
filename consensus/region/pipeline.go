package region

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// commitResendInterval is the time after which a leader repeats a commit index that the follower already has. The
// response tells the leader if there is a newer term. Raft would repeat it 13 times a second, also in an idle region.
const commitResendInterval = 250 * time.Millisecond

// pipeline wraps Raft's pipeline. It sends fewer requests without news, and closes the pipeline as soon as a request
// fails. Raft then stops reading responses, but may still send one more request. Its own pipeline would wait for Raft
// to read the response, while Raft waits for the request to be sent.
type pipeline struct {
	raft.AppendPipeline
	awaitDurable   func(index uint64, stop <-chan struct{}) error
	onAcknowledged func(*raft.AppendEntriesRequest) // called for each successful request
	awaitAppend    func(last uint64) (grown bool)   // see [transport.pauseUntilAppend]; may be nil
	responses      chan raft.AppendFuture
	closed         chan struct{}
	once           sync.Once
	inFlight       atomic.Int64  // requests
	inFlightBytes  *atomic.Int64 // their bytes; see [streamLayer]

	toAnnounce atomic.Pointer[LogPosition] // the entry to announce
	announceCh chan struct{}               // wakes runAnnouncer

	// sendLock is a mutex that guards end, and is held while a request is sent. That can wait for the network, and
	// waiting for a sync.Mutex would stop virtual time.
	sendLock         chan struct{}
	nextEmptyRequest raft.AppendEntriesRequest // a request without entries that can follow the last one
	sentCommitIndex  atomic.Uint64             // the highest commit index that was sent

	// Only Raft's goroutine uses these:
	lastSentAt       time.Time // its last request
	lastWasRedundant bool      // its last request had no news
}

func newPipeline(
	inner raft.AppendPipeline,
	inFlightBytes *atomic.Int64,
	awaitDurable func(uint64, <-chan struct{}) error,
	onAcknowledged func(*raft.AppendEntriesRequest),
) *pipeline {
	inFlightBytes.Store(0)
	p := &pipeline{
		inFlightBytes:  inFlightBytes,
		AppendPipeline: inner,
		awaitDurable:   awaitDurable,
		onAcknowledged: onAcknowledged,
		responses:      make(chan raft.AppendFuture),
		closed:         make(chan struct{}),
		sendLock:       make(chan struct{}, 1),
		announceCh:     make(chan struct{}, 1),
	}
	go p.forwardResponses()
	go p.runAnnouncer()
	return p
}

// forwardResponses forwards responses to Raft. Each waits until this node's own disk has the entries.
func (p *pipeline) forwardResponses() {
	for {
		select {
		case future := <-p.AppendPipeline.Consumer():
			p.inFlightBytes.Add(-entryBytes(future.Request()))
			failed := future.Error() != nil || !future.Response().Success ||
				future.Response().Term > future.Request().Term
			if failed {
				// Close unblocks a request that is being sent. It never fails.
				_ = p.AppendPipeline.Close()
			} else {
				p.onAcknowledged(future.Request())
				if err := awaitLocalWrite(p.awaitDurable, future.Request(), p.closed); err != nil {
					_ = p.AppendPipeline.Close() // this node is stopping
					return
				}
			}

			select {
			case p.responses <- future:
				p.inFlight.Add(-1)
			case <-p.closed:
				return
			}

			if failed {
				return
			}
		case <-p.closed:
			return
		}
	}
}

// AppendEntries implements raft.AppendPipeline. It does not send boundary entries (logstore.go), and returns no future
// if there is nothing to send. Raft does not use the future.
func (p *pipeline) AppendEntries(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if err := checkNoBoundaryEntries(args); err != nil {
		return nil, err
	}

	isRedundant := len(args.Entries) == 0 && args.LeaderCommitIndex <= p.sentCommitIndex.Load()
	if isRedundant && p.inFlight.Load() == 0 && !p.waitUntilResendDue(args) {
		return nil, nil //nolint:nilnil // see above
	}

	p.lastWasRedundant = isRedundant && p.inFlight.Load() == 0
	p.lastSentAt = time.Now()

	p.sendLock <- struct{}{}
	defer func() { <-p.sendLock }()

	p.nextEmptyRequest = *args
	p.nextEmptyRequest.Entries = nil
	if n := len(args.Entries); n > 0 {
		p.nextEmptyRequest.PrevLogEntry = args.Entries[n-1].Index
		p.nextEmptyRequest.PrevLogTerm = args.Entries[n-1].Term
	}
	return p.sendLocked(args, resp)
}

func (p *pipeline) sendLocked(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	p.sentCommitIndex.Store(max(p.sentCommitIndex.Load(), args.LeaderCommitIndex))
	p.inFlight.Add(1)
	p.inFlightBytes.Add(entryBytes(args))
	return p.AppendPipeline.AppendEntries(args, resp)
}

// runAnnouncer sends the commit indexes of [transport.announceCommit] until the pipeline is closed.
func (p *pipeline) runAnnouncer() {
	for {
		select {
		case <-p.announceCh:
			p.sendCommitIndex(p.toAnnounce.Load())
		case <-p.closed:
			return
		}
	}
}

// sendCommitIndex sends a request without entries, as Raft does after CommitTimeout.
func (p *pipeline) sendCommitIndex(committed *LogPosition) {
	p.sendLock <- struct{}{}
	defer func() { <-p.sendLock }()

	// A later leader may have replaced the entries that this pipeline has sent.
	if committed.Term != p.nextEmptyRequest.Term {
		return
	}

	// The follower limits the index only by the end of its own log, which may have entries of an earlier leader.
	request := p.nextEmptyRequest
	request.LeaderCommitIndex = min(committed.Index, request.PrevLogEntry)
	if request.LeaderCommitIndex <= p.sentCommitIndex.Load() {
		return
	}

	// After a failure, Raft's next request fails too.
	_, _ = p.sendLocked(&request, &raft.AppendEntriesResponse{})
}

// waitUntilResendDue reports whether a request without news should be sent. In an idle region, it blocks until that is
// so or there is news.
func (p *pipeline) waitUntilResendDue(args *raft.AppendEntriesRequest) bool {
	// Only a new entry can be news then. It does not rest right after the last entry, because a leadership transfer may
	// still be waiting for this goroutine.
	allCommitted := args.LeaderCommitIndex >= args.PrevLogEntry
	if p.awaitAppend != nil && p.lastWasRedundant && allCommitted {
		appended := p.awaitAppend(args.PrevLogEntry)
		return !appended
	}
	return time.Since(p.lastSentAt) >= commitResendInterval
}

func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

func (p *pipeline) Close() error {
	p.once.Do(func() { close(p.closed) })
	p.inFlightBytes.Store(0)
	return p.AppendPipeline.Close()
}
