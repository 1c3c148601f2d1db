package region

import (
	"time"

	"github.com/hashicorp/raft"
)

// ReplicaStatus describes a replica for operators.
type ReplicaStatus struct {
	Leader        raft.ServerID // "" if unknown
	Role          string        // Follower, Candidate, Leader, Shutdown; "" before Raft runs
	Phase         Phase
	Term          uint64
	LastIndex     uint64      // of the log
	LastEntry     LogPosition // the same with its term, also before Raft runs; zero while it is not known
	CommitIndex   uint64
	AppliedIndex  uint64 // of the state machine; lower than CommitIndex after barriers and configurations
	SnapshotIndex uint64
	Entries       int64         // number of ledger entries
	Free          *DiskSpace    // free disk space at the last check; nil before the first
	DiskFreeMin   int64         // free bytes that a leader needs to accept proofs; negative: no limit
	DiskLow       bool          // the node accepts only operators' proofs as the leader
	WriteTime     time.Duration // median duration of the latest log appends; 0 if none is recent
	Receiving     string        // progress of a snapshot from another voter, or ""
	Servers       []raft.Server
	LastContact   time.Time // with the leader; zero on the leader

	ErasedThrough    int64  // the entry of the latest erasure that this voter has completed since its start
	AttachmentDamage error  // which attachment file is known to be damaged, or nil
	StateDamage      string // which file of the state is known to be damaged, or ""

	KeptTexts []string // see [FindKeptTexts]
}

// Status returns the current status.
func (r *Region) Status() ReplicaStatus {
	r.checkDiskOnDemand()

	status := ReplicaStatus{
		Phase:        r.Phase(),
		AppliedIndex: r.replica.appliedIndex.Load(),
		Entries:      r.replica.ledgerSize.Load(),
		Free:         r.diskSpace.free.Load(),
		DiskFreeMin:  r.diskSpace.freeBytesMin,
		DiskLow:      r.diskSpace.isLow.Load(),
		WriteTime:    r.writeTimes.median(),
		Receiving:    r.snapshots.receiveProgress(),
	}
	if p := r.snapshots.latest(); p != nil {
		status.SnapshotIndex = p.Index
	}
	if last := r.lastEntry.Load(); last != nil {
		status.LastEntry = *last
	}

	rf := r.raft.Load()
	if rf == nil {
		return status
	}

	status.ErasedThrough = r.erasure.completed.Load()
	status.AttachmentDamage = r.attachmentLog.Attachments.Damage()
	status.StateDamage = r.knownStateDamage()
	status.KeptTexts = r.remainingKeptTexts()
	status.Leader = r.LeaderID()
	status.Role = rf.State().String()
	status.Term = rf.CurrentTerm()
	status.LastIndex = rf.LastIndex()
	status.CommitIndex = rf.CommitIndex()
	status.Servers = rf.GetConfiguration().Configuration().Servers
	if rf.State() != raft.Leader {
		status.LastContact = rf.LastContact()
	}
	return status
}
