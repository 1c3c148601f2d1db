package follow

import (
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

const statusErrorMax = 512

// FollowerStatus describes a follower.
type FollowerStatus struct {
	Peer        peer.ID // the current peer, or ""
	PeerIsVoter bool    // Peer is a voter of this region, so the signatures in its entries are not verified
	Following   bool    // Peer has responded
	CaughtUp    bool    // since New, the replica has had all entries of a peer at least once
	Size        int64   // number of entries in the replica
	Checkpoints int64
	LagEntries  int64 // entries that the peer has and the replica lacks
	LagMillis   int64 // the same in log time
	// Age is an upper bound for the time since the replica last had everything that its region had committed. It is a
	// year if that never happened.
	Age        time.Duration
	LastError  string    // why the last peer was left
	Denied     bool      // that peer denied this node access to the protocol
	Refused    string    // the last invalid data that a peer sent since the replica advanced
	EarlyUntil time.Time // when the next entry of a foreign ledger can be accepted; zero unless it is early
	Diverged   string    // why the follower stopped, if the replica has diverged
	Sync       SyncProgress
	SyncError  string // why the last attempt at state sync failed, unless the replica has advanced since
}

// Status returns the follower's status. It is safe for concurrent use.
func (f *Follower) Status() FollowerStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.status
	s.Age = clampAge(time.Since(f.caughtUpAt))
	return s
}

// setStatus calls change with the follower's status while it holds mu.
func (f *Follower) setStatus(change func(*FollowerStatus)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.status)
}

// updateStatus records the replica's position, lag and age after fr, which arrived at the time received. advanced says
// whether the replica gained an entry or a checkpoint from it. It also maintains the set of [Follower.Suspects], the
// non-voters whose entries no voter has confirmed yet.
func (f *Follower) updateStatus(fr *frame, received time.Time, advanced bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.status.Following = true
	f.status.Size = f.pos.size
	f.status.Checkpoints = f.pos.checkpoints
	switch {
	case f.status.PeerIsVoter:
		clear(f.suspects) // the voter's stream began with the same root as the replica's
	case advanced && len(f.suspects) < peersMax:
		f.suspects[f.status.Peer] = struct{}{}
	}

	f.status.LagEntries = max(0, fr.Size-f.pos.size)
	f.status.LagMillis = 0
	if f.status.LagEntries > 0 {
		f.status.LagMillis = max(0, fr.TimeMillis-f.pos.timeMillis)
	}

	f.status.EarlyUntil = time.Time{} // no longer waiting for an entry that is ahead of the clock
	if advanced {
		f.status.Refused = ""
		f.status.SyncError = ""
	}
	if f.status.LagEntries > 0 {
		return
	}

	// The replica has everything that the peer has, so it is as fresh as the peer. Keep the earlier result if this peer
	// is staler than a previous one.
	if at := received.Add(-time.Duration(fr.AgeMillis) * time.Millisecond); at.After(f.caughtUpAt) {
		f.caughtUpAt = at
		f.status.CaughtUp = true
	}
}

// SyncText describes the state sync that the replica waits for, or returns "".
func (s *FollowerStatus) SyncText() string {
	switch {
	case s.Sync.Step != "":
		return s.Sync.String()
	case s.SyncError != "":
		return "state sync will retry: " + s.SyncError
	default:
		return ""
	}
}
