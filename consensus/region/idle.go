package region

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/internal/periodic"
)

// hashicorp/raft sends each follower ten heartbeats per heartbeat timeout, and resends the commit index every
// CommitTimeout. Neither rate can be configured on its own. To keep an idle region quiet, the transport therefore
// blocks the goroutines that send them:
//   - A heartbeat waits until it is due, and omits its sender ([transport.awaitHeartbeatDue], [withoutSender]).
//   - Once a follower knows that every entry is committed, its pipeline waits for the next entry
//     ([transport.pauseUntilAppend]).
//
// Neither delays an entry or a commit index. Followers count their timeout from the last contact, so they detect the
// loss of a leader no later than they otherwise would.

const (
	heartbeatIntervalMax = 500 * time.Millisecond
	// pipelinePauseMax is the longest pause of an idle pipeline. Nothing depends on it, because a failed heartbeat also
	// ends the pause.
	pipelinePauseMax = 30 * time.Second
)

// heartbeatInterval returns the interval between heartbeats. It leaves half of the leader's lease for a late response.
func (c Config) heartbeatInterval() time.Duration { return min(c.LeaseTimeout/2, heartbeatIntervalMax) }

// isHeartbeat reports whether a request is a heartbeat: it has no entries, no previous entry and no commit index.
func isHeartbeat(request *raft.AppendEntriesRequest) bool {
	return len(request.Entries) == 0 && request.PrevLogEntry == 0 && request.LeaderCommitIndex == 0
}

// awaitHeartbeatDue blocks until the next heartbeat to a peer is due, which limits them to one per interval. Raft would
// send ten per heartbeat timeout, and has no setting for that. It returns an error if the transport is closed
// meanwhile.
func (t *transport) awaitHeartbeatDue(to *peerTransport) error {
	interval := t.cfg.HeartbeatInterval
	if interval == 0 {
		return nil
	}

	// The intervals of all peers are aligned to the transport's start, so that the process wakes once for all of them.
	elapsed := time.Since(t.started)
	due := max(elapsed, time.Duration(to.nextHeartbeat.Load()))
	to.nextHeartbeat.Store(int64(due.Truncate(interval) + interval))
	if due == elapsed {
		return nil
	}
	return periodic.Sleep(t.ctx, due-elapsed)
}

// withoutSender returns a header without the sender's ID and address, which make up half of a heartbeat. The receiver
// knows the sender from the authenticated stream.
func withoutSender(header raft.RPCHeader) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: header.ProtocolVersion}
}

// restoreSender fills in from as the sender of a heartbeat that omitted it to save bytes ([withoutSender]). It reports
// whether command is such a heartbeat.
func restoreSender(from raft.ServerID, command any) bool {
	request, ok := command.(*raft.AppendEntriesRequest)
	if !ok || !isHeartbeat(request) || len(request.ID)+len(request.Addr) > 0 {
		return false
	}

	request.ID = []byte(from)
	request.Addr = []byte(from)
	return true
}

// pauseUntilAppend blocks an idle replication pipeline, which would otherwise keep resending the commit index, until
// the log has an entry after last. It then returns true. It returns false after a failed heartbeat, after
// pipelinePauseMax, and on close. The leader then resends its commit index, because the peer may have restarted or have
// a newer term.
func (t *transport) pauseUntilAppend(to *peerTransport, last uint64) (appended bool) {
	ctx, cancel := context.WithTimeout(t.ctx, pipelinePauseMax)
	defer cancel()

	select {
	case <-t.cfg.AppendedAfter(last):
		return true
	case <-to.heartbeatFailed:
	case <-to.done:
	case <-ctx.Done():
	}
	return false
}

// appendNotifier wakes goroutines when Raft appends entries to its log. The zero value is ready for use.
type appendNotifier struct {
	mu        sync.Mutex
	lastIndex uint64
	appended  chan struct{} // closed at the next append; nil if nobody waits
}

// notify records the log's new last index, and wakes all waiters.
func (n *appendNotifier) notify(last uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.lastIndex = last
	if n.appended != nil {
		close(n.appended)
		n.appended = nil
	}
}

// appendedAfter returns a channel that is already closed if the log has an entry after last. Otherwise, it is closed at
// the next append.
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
