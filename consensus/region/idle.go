package region

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/internal/periodic"
)

// Raft sends each follower ten heartbeats in every heartbeat timeout, and polls for a new commit index every
// CommitTimeout. Neither rate can be configured by itself. So the transport holds back the goroutines that do this:
//   - A heartbeat waits for its turn, and carries no names ([transport.awaitHeartbeatDue], [withoutSender]).
//   - Once a follower knows that every entry is committed, its pipeline waits for the next entry
//     ([transport.pauseUntilAppend]).
//
// Neither delays an entry or a commit index. Followers count their timeout from the last contact, so they notice the
// loss of a leader no later.

const (
	heartbeatIntervalMax = 500 * time.Millisecond
	// pipelinePauseMax is the longest pause of a pipeline. Nothing depends on it, because a failed heartbeat ends the
	// pause.
	pipelinePauseMax = 30 * time.Second
)

// heartbeatInterval leaves half of the lease for a late response.
func (c Config) heartbeatInterval() time.Duration { return min(c.LeaseTimeout/2, heartbeatIntervalMax) }

// isHeartbeat reports whether a request says nothing about the log.
func isHeartbeat(request *raft.AppendEntriesRequest) bool {
	return len(request.Entries) == 0 && request.PrevLogEntry == 0 && request.LeaderCommitIndex == 0
}

// awaitHeartbeatDue waits until a peer is due for a heartbeat: one in each interval. All peers have the same intervals,
// so the process wakes once for all of them.
func (t *transport) awaitHeartbeatDue(to *peerTransport) error {
	interval := t.cfg.HeartbeatInterval
	if interval == 0 {
		return nil
	}

	elapsed := time.Since(t.started)
	due := max(elapsed, time.Duration(to.nextHeartbeat.Load()))
	to.nextHeartbeat.Store(int64(due.Truncate(interval) + interval))
	if due == elapsed {
		return nil
	}
	return periodic.Sleep(t.ctx, due-elapsed)
}

// withoutSender leaves out the sender's names, which are half of a heartbeat. The receiver knows who has sent it.
func withoutSender(header raft.RPCHeader) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: header.ProtocolVersion}
}

// restoreSender undoes [withoutSender] for a request, and reports whether that was needed.
func restoreSender(from raft.ServerID, command any) bool {
	request, ok := command.(*raft.AppendEntriesRequest)
	if !ok || !isHeartbeat(request) || len(request.ID)+len(request.Addr) > 0 {
		return false
	}

	request.ID = []byte(from)
	request.Addr = []byte(from)
	return true
}

// pauseUntilAppend waits until the log has an entry after last, and then returns true. It returns false if the leader
// should repeat its commit index, because a heartbeat has failed: the peer may have restarted, or have a newer term.
func (t *transport) pauseUntilAppend(to *peerTransport, last uint64) (appended bool) {
	ctx, cancel := context.WithTimeout(t.ctx, pipelinePauseMax)
	defer cancel()

	select {
	case <-t.cfg.LogGrown(last):
		return true
	case <-to.heartbeatFailed:
	case <-to.done:
	case <-ctx.Done():
	}
	return false
}

// appendNotifier tells waiting goroutines that Raft appends entries. The zero value is ready for use.
type appendNotifier struct {
	mu        sync.Mutex
	lastIndex uint64
	appended  chan struct{} // closed at the next append; nil if nobody waits
}

func (n *appendNotifier) notify(last uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.lastIndex = last
	if n.appended != nil {
		close(n.appended)
		n.appended = nil
	}
}

// appendedAfter returns a channel that is closed if the log has an entry after last, or else at the next append.
func (n *appendNotifier) appendedAfter(last uint64) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.lastIndex > last {
		closed := make(chan struct{})
		close(closed)
		return closed
	}

	if n.appended == nil {
		n.appended = make(chan struct{})
	}
	return n.appended
}
