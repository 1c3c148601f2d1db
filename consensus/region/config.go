package region

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
)

// Config configures a Region. In the field comments, a value after a semicolon is the default.
type Config struct {
	DataDir       string          // the node's data directory
	Network       Network         // connects the Raft nodes
	InitialVoters []raft.ServerID // the region's bootstrap voters, from its federation document
	Document      []byte          // the federation document in canonical form, for the ledger's first entry

	// OpenState opens the state machine in a directory, or creates it.
	OpenState func(dir string) (StateMachine, error)
	// VerifyState verifies a state that was received from another voter, and returns its applied index. The node keeps
	// voting during the verification.
	VerifyState func(ctx context.Context, dir string, progress fsm.Progress) (applied uint64, err error)
	// FindDamage verifies a copy of this voter's own state. It returns an error only if it finds damage. It may be nil.
	FindDamage func(ctx context.Context, dir string) error
	// LosesEntries is called before a verified state replaces this voter's, and reports whether the replacement would
	// lose ledger entries. If so, SetAside receives a copy of the old state, and must move it elsewhere. Both may be
	// nil.
	LosesEntries func(old fsm.ViewOpener) (bool, error)
	SetAside     func(dir string) error
	// OpenLog opens the Raft store in a directory; bolt and a write-ahead log.
	OpenLog func(dir string) (LogBacking, error)

	// QueryPeer queries the status of another voter.
	QueryPeer func(ctx context.Context, id raft.ServerID) (Peer, error)
	WallClock func() time.Time // reads the wall clock, which timestamps Raft entries

	// KnownVoter reports whether a source other than Raft's configuration shows that a peer is a voter. Such a peer may
	// send entries and snapshots, and request votes. A lagging voter's configuration may not list the current leader
	// yet, and would never be updated if it rejected that leader's entries. KnownVoter must not block.
	KnownVoter func(id raft.ServerID) bool
	// MayStart is called right after the state is opened, before anything else uses it. An error prevents the start. It
	// may be nil.
	MayStart func(ctx context.Context) error
	// MayVote is called before Raft starts if the data directory already has a log, whose last index is last. It
	// returns the last position of the longest log among the other voters that respond. An error prevents the start,
	// and says why this voter must not vote again.
	MayVote func(ctx context.Context, last uint64) (longest LogPosition, err error)

	// MayExtend is called before this leader adds entries or seals to the ledger, except for the first entry. An error
	// prevents the proposal. It may block for a few seconds, and may be nil.
	MayExtend func(ctx context.Context) error

	// Alone declares that the region will never have another voter. The timers that monitor other voters are then
	// slowed down or disabled.
	Alone bool

	HeartbeatTimeout time.Duration // without contact with the leader, until a follower starts an election; 1 s
	ElectionTimeout  time.Duration // for one election round; 1 s
	LeaseTimeout     time.Duration // without a majority, until a leader steps down; 0.9 HeartbeatTimeout
	CommitTimeout    time.Duration // until a leader sends a commit index without entries; 50 ms
	RPCTimeout       time.Duration // for one Raft RPC; 5 s
	TransferTimeout  time.Duration // for a leadership transfer; 5 s
	StoreTimeout     time.Duration // for one call of the log store, after which the replica stops; 10 s

	// DiskFreeMin is the number of free bytes that a leader needs to accept proofs of others than operators; 512 MiB.
	// A negative value disables the check.
	DiskFreeMin int64
	FreeSpace   func(dir string) (DiskSpace, error) // free space of a directory's file system; [FreeSpace]

	SnapshotEntries uint64 // Raft entries between snapshots; 8192
	SnapshotBytes   uint64 // bytes of Raft entries between snapshots, if they are reached first; 64 MiB
	TrailingEntries uint64 // Raft entries kept after a snapshot, for followers that are slightly behind; 16384
	TrailingBytes   uint64 // limit on their total size, rounded to a mebibyte; 32 MiB

	SealInterval  time.Duration // between seals while the ledger grows; 1 s
	PhaseInterval time.Duration // between queries to bootstrap voters that have not responded; 500 ms
	// ResealTimeout is how long a checkpoint without a certificate holds back the next seal; 5 s. A mirror that has
	// missed a checkpoint cannot vote for it, and must not block the region.
	ResealTimeout time.Duration
	// SealGap returns the minimum time between two seals; none. It must not block.
	SealGap func() time.Duration

	Logger *slog.Logger
	// DescribePeer describes a voter in log messages, for example with its name and address. Raft's goroutines do not
	// call it.
	DescribePeer func(id raft.ServerID) string
	// OnFailure is called once in its own goroutine when the replica stops. It must not call Close, which waits for
	// it.
	OnFailure func(error)
	// AwaitErased, if set, waits until the node's indexes have applied the erasures up to a ledger entry. It fails only
	// when ctx ends.
	AwaitErased func(ctx context.Context, entry int64) error
	// OnApplied is called with every result, on Raft's apply goroutine. It must not block.
	OnApplied func(index uint64, result *fsm.Result)
	Hooks     Hooks
}

// Peer is the status that another voter reports about itself.
type Peer struct {
	Phase       Phase
	ClockMillis int64         // Unix time
	DiskLow     bool          // it has too little disk space to lead
	WriteTime   time.Duration // see [ReplicaStatus]
	IsDamaged   bool          // it has found that it cannot send a complete snapshot
}

// Hooks report events to the rest of the node. They must not block.
type Hooks struct {
	RPCRefused func(from raft.ServerID, err error)
	Leading    func(leading bool)
	LogSynced  func(took time.Duration) // after each append to the Raft log
	Awaited    func(size int64)         // a client waits for a certificate that covers size entries
	Snapshot   func(took time.Duration, err error)
}

// singleVoterInterval replaces the timeouts and intervals if [Config.Alone] is set. The voter still becomes the leader
// immediately; see [Region.maybeStartElection].
const singleVoterInterval = time.Minute

// withDefaults returns the configuration with a default in each unset field that has one.
func (c Config) withDefaults() Config {
	// A region that will never have a second voter needs no failure detection.
	if c.Alone {
		c.HeartbeatTimeout = singleVoterInterval
		c.ElectionTimeout = singleVoterInterval
		// Raft rejects a heartbeat timeout below the lease timeout, and maybeStartElection briefly lowers the former.
		c.LeaseTimeout = singleVoterInterval - time.Second
	}

	c.HeartbeatTimeout = cmp.Or(c.HeartbeatTimeout, time.Second)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, time.Second)
	c.LeaseTimeout = cmp.Or(c.LeaseTimeout, c.HeartbeatTimeout*9/10)
	c.CommitTimeout = cmp.Or(c.CommitTimeout, 50*time.Millisecond)
	c.RPCTimeout = cmp.Or(c.RPCTimeout, 5*time.Second)
	c.TransferTimeout = cmp.Or(c.TransferTimeout, 5*time.Second)
	c.StoreTimeout = cmp.Or(c.StoreTimeout, 10*time.Second)
	c.SealInterval = cmp.Or(c.SealInterval, time.Second)
	c.ResealTimeout = cmp.Or(c.ResealTimeout, 5*time.Second)
	c.PhaseInterval = cmp.Or(c.PhaseInterval, 500*time.Millisecond)
	c.DiskFreeMin = cmp.Or(c.DiskFreeMin, diskFreeMinDefault)
	c.SnapshotEntries = cmp.Or(c.SnapshotEntries, 8192)
	c.TrailingEntries = cmp.Or(c.TrailingEntries, 16384)
	c.SnapshotBytes = cmp.Or(c.SnapshotBytes, 64<<20)
	c.TrailingBytes = cmp.Or(c.TrailingBytes, 32<<20)
	if c.SealGap == nil {
		c.SealGap = func() time.Duration { return 0 }
	}
	if c.MayExtend == nil {
		c.MayExtend = func(context.Context) error { return nil }
	}
	if c.FreeSpace == nil {
		c.FreeSpace = FreeSpace
	}
	if c.OpenLog == nil {
		logger := c.Logger
		c.OpenLog = func(dir string) (LogBacking, error) { return openLog(&disk{}, dir, logger) }
	}
	return c
}

// raftConfig returns the hashicorp/raft configuration for the node with this ID.
func (c Config) raftConfig(id raft.ServerID) *raft.Config {
	config := raft.DefaultConfig()
	config.LocalID = id
	config.HeartbeatTimeout = c.HeartbeatTimeout
	config.ElectionTimeout = c.ElectionTimeout
	config.LeaderLeaseTimeout = c.LeaseTimeout
	config.CommitTimeout = c.CommitTimeout
	config.MaxAppendEntries = maxAppendEntries
	config.BatchApplyCh = true      // several Raft entries share a disk write
	config.ShutdownOnRemove = false // a removed voter may continue as a read replica
	config.TrailingLogs = 1         // logStore.compactionLimit decides how many entries to keep

	// Region.runMaintenance takes the snapshots. Raft's own threshold is a fallback in case those keep failing.
	config.SnapshotThreshold = fallbackSnapshotFactor * c.SnapshotEntries

	// A snapshot holds no data. It only records that the state on disk has reached an index, so there is nothing to
	// restore.
	config.NoSnapshotRestoreOnStart = true
	config.NoLegacyTelemetry = true
	config.Logger = newRaftLogger(c.Logger)
	return config
}

const (
	maxAppendEntries       = 64 // entries per AppendEntries request
	fallbackSnapshotFactor = 4  // Raft's own snapshot threshold, as a multiple of Config.SnapshotEntries
)
