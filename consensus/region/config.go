package region

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
)

// Config configures a Region. Fields with a value after a semicolon have that default.
type Config struct {
	DataDir       string          // the node's directory
	Network       Network         // connects the Raft nodes
	InitialVoters []raft.ServerID // the region's initial voters, from its federation document
	Document      []byte          // the federation document in canonical form, for the ledger's first entry

	// OpenState opens the state machine in a directory, or creates it.
	OpenState func(dir string) (StateMachine, error)
	// VerifyState checks a state from another voter and returns its applied index. The node continues to vote during
	// the check.
	VerifyState func(ctx context.Context, dir string, progress fsm.Progress) (applied uint64, err error)
	// LosesEntries is asked before a verified state replaces this voter's. If it returns true, SetAside gets a copy of
	// the old state, and must move it elsewhere. Both may be nil.
	LosesEntries func(old fsm.ViewOpener) (bool, error)
	SetAside     func(dir string) error
	// OpenLog opens Raft's log in a directory; bolt and a write-ahead log.
	OpenLog func(dir string) (LogBacking, error)

	AskPeer func(ctx context.Context, id raft.ServerID) (Peer, error)
	Wall    func() time.Time // reads the wall clock, which gives Raft entries their times

	// KnownVoter reports whether a peer is a voter by evidence other than Raft's configuration. A voter whose log is
	// behind may not know the current leader yet, and could never learn of it if it refused its entries. Such a peer
	// may send entries and snapshots, and request votes. KnownVoter must not block.
	KnownVoter func(id raft.ServerID) bool
	// MayStart is called when the state is open, before anything else is done with it. An error prevents the start. It
	// may be nil.
	MayStart func(ctx context.Context) error
	// MayVote is called before Raft starts if the data directory already has a log. last is the index of its last
	// entry. An error prevents the start; it says why this voter must not vote again.
	// Otherwise it returns the end of the longest log among the other voters that respond.
	MayVote func(ctx context.Context, last uint64) (longest LogPosition, err error)

	// MayExtend is called before this leader adds entries or seals to the ledger, except for the first entry. An error
	// prevents that. It may wait for a few seconds, and may be nil.
	MayExtend func(ctx context.Context) error

	// Alone says that the region never gets another voter. Timers that watch other voters then rest.
	Alone bool

	HeartbeatTimeout time.Duration // without contact to the leader, until a follower requests votes; 1 s
	ElectionTimeout  time.Duration // for one round of votes; 1 s
	LeaseTimeout     time.Duration // without a majority, until a leader steps down; 0.9 HeartbeatTimeout
	CommitTimeout    time.Duration // until a leader sends a commit index without entries; 50 ms
	RPCTimeout       time.Duration // for one Raft RPC; 5 s
	TransferTimeout  time.Duration // for a leadership transfer; 5 s
	StoreTimeout     time.Duration // for one call of the log store, after which the replica stops; 10 s

	// DiskFreeMin is the free bytes that a leader needs to accept proofs; 512 MiB. A negative value disables the check.
	DiskFreeMin int64
	FreeSpace   func(dir string) (DiskSpace, error) // free space of a directory's file system; [FreeSpace]

	SnapshotEntries uint64 // Raft entries between snapshots; 8192
	SnapshotBytes   uint64 // bytes of Raft entries between snapshots, if they are reached first; 64 MiB
	TrailingEntries uint64 // Raft entries kept after a snapshot, for followers that are slightly behind; 16384
	TrailingBytes   uint64 // limit of their size, rounded to a mebibyte; 32 MiB

	SealInterval  time.Duration // between seals while the ledger grows; 1 s
	PhaseInterval time.Duration // between requests to initial voters that have not responded; 500 ms
	// SealGap returns the minimum time between two seals; none. It must not block.
	SealGap func() time.Duration

	Logger *slog.Logger
	// PeerText describes a voter in log messages, for example with its name and address. Raft's goroutines do not
	// call it.
	PeerText func(id raft.ServerID) string
	// OnFailure is called once in its own goroutine when the replica stops. It must not call Close, which waits for
	// it.
	OnFailure func(error)
	// AwaitErased, if set, waits until the node's indexes have carried out the erasures up to a ledger entry. It fails
	// only when ctx ends.
	AwaitErased func(ctx context.Context, entry int64) error
	// OnApplied is called with every result, on the goroutine that applies. It must not block.
	OnApplied func(index uint64, result *fsm.Result)
	Hooks     Hooks
}

// Peer is what another voter says about itself.
type Peer struct {
	Phase       Phase
	ClockMillis int64         // Unix time
	DiskLow     bool          // it has too little disk space to lead
	WriteTime   time.Duration // see [ReplicaStatus]
}

// Hooks are called for events that metrics count. They must not block.
type Hooks struct {
	RPCRefused func(from raft.ServerID, err error)
	Leading    func(leading bool)
	// ClockOff is called after each comparison with how far this leader's clock is off, or 0 if it is good enough.
	ClockOff func(offset time.Duration)
	Snapshot func(took time.Duration, err error)
}

// singleVoterInterval replaces the timeouts and intervals of a voter that is [Config.Alone]. It leads at once all the
// same; see [Region.maybeStartElection].
const singleVoterInterval = time.Minute

func (c Config) withDefaults() Config {
	if c.Alone {
		c.HeartbeatTimeout = singleVoterInterval
		c.ElectionTimeout = singleVoterInterval
		// Raft refuses a heartbeat timeout below it; see maybeStartElection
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
	config.TrailingLogs = 1         // logStore.cut decides how many entries to keep

	// Region.maintain takes the snapshots. Raft only takes one if that fails for long.
	config.SnapshotThreshold = fallbackSnapshotFactor * c.SnapshotEntries
	config.NoSnapshotRestoreOnStart = true
	config.NoLegacyTelemetry = true
	config.Logger = newRaftLogger(c.Logger)
	return config
}

const (
	maxAppendEntries       = 64
	fallbackSnapshotFactor = 4
)
