package region

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// repeatInterval is the time after which a leader repeats a commit index that the follower already has. The response
// tells the leader if there is a newer term. Raft would repeat it 13 times a second, also in an idle region.
const repeatInterval = 250 * time.Millisecond

// pipeline wraps Raft's pipeline. It sends fewer requests without news, and closes the pipeline as soon as a request
// fails. Raft then stops reading responses, but may still send one more request. Its own pipeline would wait for Raft
// to read the response, while Raft waits for the request to be sent.
type pipeline struct {
	raft.AppendPipeline
	stored       func(index uint64, stop <-chan struct{}) error
	acknowledged func(*raft.AppendEntriesRequest) // called for each successful request
	rest         func(last uint64) (grown bool)   // see [transport.rest]; may be nil
	answers      chan raft.AppendFuture
	closed       chan struct{}
	once         sync.Once
	unanswered   atomic.Int64  // requests
	underWay     *atomic.Int64 // their bytes; see [streamLayer]

	committed atomic.Pointer[LogPosition] // the entry to announce
	announce  chan struct{}               // wakes runAnnouncer

	// sending is a mutex that guards end, and is held while a request is sent. That can wait for the network, and
	// waiting for a sync.Mutex would stop virtual time.
	sending chan struct{}
	end     raft.AppendEntriesRequest // a request without entries that can follow the last one
	commit  atomic.Uint64             // the highest commit index that was sent

	// Only Raft's goroutine uses these:
	sent     time.Time // its last request
	repeated bool      // its last request had no news
}

func newPipeline(
	inner raft.AppendPipeline,
	underWay *atomic.Int64,
	stored func(uint64, <-chan struct{}) error,
	acknowledged func(*raft.AppendEntriesRequest),
) *pipeline {
	underWay.Store(0)
	p := &pipeline{
		underWay:       underWay,
		AppendPipeline: inner,
		stored:         stored,
		acknowledged:   acknowledged,
		answers:        make(chan raft.AppendFuture),
		closed:         make(chan struct{}),
		sending:        make(chan struct{}, 1),
		announce:       make(chan struct{}, 1),
	}
	go p.pump()
	go p.runAnnouncer()
	return p
}

// pump forwards responses to Raft. Each waits until this node's own disk has the entries.
func (p *pipeline) pump() {
	for {
		select {
		case answer := <-p.AppendPipeline.Consumer():
			p.underWay.Add(-bytesOf(answer.Request()))
			failed := answer.Error() != nil || !answer.Response().Success ||
				answer.Response().Term > answer.Request().Term
			if failed {
				// Close unblocks a request that is being sent. It never fails.
				_ = p.AppendPipeline.Close()
			} else {
				p.acknowledged(answer.Request())
				if err := awaitOwn(p.stored, answer.Request(), p.closed); err != nil {
					_ = p.AppendPipeline.Close() // this node is stopping
					return
				}
			}

			select {
			case p.answers <- answer:
				p.unanswered.Add(-1)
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
	if err := checkOutgoing(args); err != nil {
		return nil, err
	}

	nothingNew := len(args.Entries) == 0 && args.LeaderCommitIndex <= p.commit.Load()
	if nothingNew && p.unanswered.Load() == 0 && !p.awaitRepeat(args) {
		return nil, nil //nolint:nilnil // see above
	}

	p.repeated = nothingNew && p.unanswered.Load() == 0
	p.sent = time.Now()

	p.sending <- struct{}{}
	defer func() { <-p.sending }()

	p.end = *args
	p.end.Entries = nil
	if n := len(args.Entries); n > 0 {
		p.end.PrevLogEntry = args.Entries[n-1].Index
		p.end.PrevLogTerm = args.Entries[n-1].Term
	}
	return p.sendLocked(args, resp)
}

func (p *pipeline) sendLocked(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	p.commit.Store(max(p.commit.Load(), args.LeaderCommitIndex))
	p.unanswered.Add(1)
	p.underWay.Add(bytesOf(args))
	return p.AppendPipeline.AppendEntries(args, resp)
}

// runAnnouncer sends the commit indexes of [transport.announceCommit] until the pipeline is closed.
func (p *pipeline) runAnnouncer() {
	for {
		select {
		case <-p.announce:
			p.sendCommit(p.committed.Load())
		case <-p.closed:
			return
		}
	}
}

// sendCommit sends a request without entries, as Raft does after CommitTimeout.
func (p *pipeline) sendCommit(committed *LogPosition) {
	p.sending <- struct{}{}
	defer func() { <-p.sending }()

	// A later leader may have replaced the entries that this pipeline has sent.
	if committed.Term != p.end.Term {
		return
	}

	// The follower limits the index only by the end of its own log, which may have entries of an earlier leader.
	request := p.end
	request.LeaderCommitIndex = min(committed.Index, request.PrevLogEntry)
	if request.LeaderCommitIndex <= p.commit.Load() {
		return
	}

	// After a failure, Raft's next request fails too.
	_, _ = p.sendLocked(&request, &raft.AppendEntriesResponse{})
}

// awaitRepeat reports whether a request without news should be sent. In an idle region, it blocks until that is so or
// there is news.
func (p *pipeline) awaitRepeat(args *raft.AppendEntriesRequest) bool {
	// Only a new entry can be news then. It does not rest right after the last entry, because a leadership transfer may
	// still be waiting for this goroutine.
	allCommitted := args.LeaderCommitIndex >= args.PrevLogEntry
	if p.rest != nil && p.repeated && allCommitted {
		grown := p.rest(args.PrevLogEntry)
		return !grown
	}
	return time.Since(p.sent) >= repeatInterval
}

func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

func (p *pipeline) Close() error {
	p.once.Do(func() { close(p.closed) })
	p.underWay.Store(0)
	return p.AppendPipeline.Close()
}
