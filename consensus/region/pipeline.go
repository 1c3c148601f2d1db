package region

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// commitResendInterval is how often a leader resends a commit index that the follower already has, unless the pipeline
// is paused.
const commitResendInterval = 250 * time.Millisecond

// pipeline wraps Raft's replication pipeline to one follower. It drops redundant requests, announces commits early,
// holds back acknowledgments until the leader's own write is complete, and closes as soon as a request fails.
type pipeline struct {
	raft.AppendPipeline
	awaitDurable   func(index uint64, stop <-chan struct{}) error
	onAcknowledged func(*raft.AppendEntriesRequest)  // called for each successful request
	awaitAppend    func(last uint64) (appended bool) // see [transport.pauseUntilAppend]; may be nil
	responses      chan raft.AppendFuture            // buffer of one, for [pipeline.stopResponseReader]
	closed         chan struct{}
	once           sync.Once
	inFlight       atomic.Int64  // requests whose response has not been forwarded yet
	inFlightBytes  *atomic.Int64 // size of the entries without a response; see [streamLayer]

	toAnnounce atomic.Pointer[LogPosition] // the latest committed entry
	announceCh chan struct{}               // wakes runAnnouncer

	// sendLock is a mutex that guards nextEmptyRequest, and is held while a request is sent. It is a channel, because
	// sending can block on the network, and waiting for a sync.Mutex would stop synctest's virtual time.
	sendLock         chan struct{}
	nextEmptyRequest raft.AppendEntriesRequest // a request without entries that can follow the last one
	sentCommitIndex  atomic.Uint64             // the highest commit index that was sent

	// Only Raft's replication goroutine uses these. They describe its last request.
	lastSentAt       time.Time
	lastWasRedundant bool
}

// newPipeline wraps Raft's replication pipeline to one follower, and starts two goroutines that run until Close. The
// pipeline keeps the size of its unacknowledged entries in inFlightBytes, which extends the stream's deadlines. After
// each successful request, it calls onAcknowledged, and waits with awaitDurable for the leader's own write.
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
		responses:      make(chan raft.AppendFuture, 1),
		closed:         make(chan struct{}),
		sendLock:       make(chan struct{}, 1),
		announceCh:     make(chan struct{}, 1),
	}

	go func() {
		p.forwardResponses()
		<-p.closed
		p.stopResponseReader()
	}()
	go p.runAnnouncer()
	return p
}

// forwardResponses passes the follower's responses on to Raft, until a request fails or the pipeline is closed.
func (p *pipeline) forwardResponses() {
	for {
		select {
		case future := <-p.AppendPipeline.Consumer():
			p.inFlightBytes.Add(-entryBytes(future.Request()))
			failed := future.Error() != nil || !future.Response().Success ||
				future.Response().Term > future.Request().Term
			if failed {
				// After a failure, Raft stops reading responses but may send one more request. The inner pipeline would
				// then wait for Raft to read, while Raft waits for the send. Close, which never fails, ends that wait.
				_ = p.AppendPipeline.Close()
			} else {
				p.onAcknowledged(future.Request())

				// Raft counts the response toward a commit, so the entries must be on this leader's disk first.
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

// stopResponseReader ends Raft's response reader by sending it a failed response. Raft normally stops the reader
// itself, but cannot if [logStore.GetLog] has ended the replication goroutine.
//
// Raft counts any response as contact with the follower, which extends the leader's lease. So only Raft may call Close.
func (p *pipeline) stopResponseReader() {
	// Make room, because the reader may be gone already.
	select {
	case <-p.responses:
	default:
	}
	p.responses <- failedAppend{}
}

// failedAppend is a raft.AppendFuture for an empty request that did not succeed.
type failedAppend struct{}

func (failedAppend) Error() error                          { return raft.ErrPipelineShutdown }
func (failedAppend) Start() time.Time                      { return time.Now() }
func (failedAppend) Request() *raft.AppendEntriesRequest   { return &raft.AppendEntriesRequest{} }
func (failedAppend) Response() *raft.AppendEntriesResponse { return &raft.AppendEntriesResponse{} }

// AppendEntries implements raft.AppendPipeline. It drops most requests that have neither entries nor a new commit
// index, and then returns a nil future, which Raft ignores. In an idle region, it blocks until the next append.
func (p *pipeline) AppendEntries(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	// A boundary entry is a stub without data for an entry that a snapshot covers, and must not reach a follower's log.
	if err := checkNoBoundaryEntries(args); err != nil {
		return nil, err
	}

	// hashicorp/raft resends the commit index about 13 times a second, even in an idle region. Drop those requests, but
	// send one occasionally: its response tells the leader about a newer term.
	isRedundant := len(args.Entries) == 0 && args.LeaderCommitIndex <= p.sentCommitIndex.Load()
	if isRedundant && p.inFlight.Load() == 0 && !p.waitUntilResendDue(args) {
		return nil, nil //nolint:nilnil // Raft ignores the future
	}

	p.lastWasRedundant = isRedundant && p.inFlight.Load() == 0
	p.lastSentAt = time.Now()

	p.sendLock <- struct{}{}
	defer func() { <-p.sendLock }()

	// Remember where this request ends, so that sendCommitIndex can follow it.
	p.nextEmptyRequest = *args
	p.nextEmptyRequest.Entries = nil
	if n := len(args.Entries); n > 0 {
		p.nextEmptyRequest.PrevLogEntry = args.Entries[n-1].Index
		p.nextEmptyRequest.PrevLogTerm = args.Entries[n-1].Term
	}
	return p.sendLocked(args, resp)
}

// sendLocked sends a request, and counts it as in flight. The bytes in flight extend the stream's deadlines. The caller
// must hold sendLock.
func (p *pipeline) sendLocked(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	p.sentCommitIndex.Store(max(p.sentCommitIndex.Load(), args.LeaderCommitIndex))
	p.inFlight.Add(1)
	p.inFlightBytes.Add(entryBytes(args))
	return p.AppendPipeline.AppendEntries(args, resp)
}

// runAnnouncer sends the follower each commit index that [transport.announceCommit] wants it to learn without Raft's
// usual delay. It runs until the pipeline is closed.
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

// sendCommitIndex tells the follower that an entry is committed, with a request without entries. Raft sends the same
// request, but only after CommitTimeout.
func (p *pipeline) sendCommitIndex(committed *LogPosition) {
	p.sendLock <- struct{}{}
	defer func() { <-p.sendLock }()

	// nextEmptyRequest continues from the last request that was sent. If that has another term, a later leader may have
	// replaced its entries.
	if committed.Term != p.nextEmptyRequest.Term {
		return
	}

	// Announce only entries that this pipeline has sent. hashicorp/raft limits the commit index only by the end of the
	// follower's log, which may have uncommitted entries of an earlier leader.
	request := p.nextEmptyRequest
	request.LeaderCommitIndex = min(committed.Index, request.PrevLogEntry)
	if request.LeaderCommitIndex <= p.sentCommitIndex.Load() {
		return
	}

	// The error can be ignored, because Raft's next request fails too.
	_, _ = p.sendLocked(&request, &raft.AppendEntriesResponse{})
}

// waitUntilResendDue reports whether a redundant request, one with neither entries nor a new commit index, should be
// sent anyway, to learn of a newer term. In an idle region, it first blocks until the log grows, which makes the
// request obsolete, or until a resend is due.
func (p *pipeline) waitUntilResendDue(args *raft.AppendEntriesRequest) bool {
	// Once everything is committed, only a new entry gives the pipeline something to send. Pause only after one
	// redundant request, because a leadership transfer may still be waiting for this goroutine right after the last
	// entry.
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
