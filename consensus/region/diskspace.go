package region

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// A leader whose disk is nearly full stops accepting proofs, because pending Raft entries, seals, compaction and a
// snapshot need the remaining space, the reserve. Operators' proofs may use it down to a floor, so that they can still
// revoke a key or shorten the history. The leader transfers leadership to a voter with enough space, if there is one.
// A follower with a full disk continues as long as it can.
const (
	diskFreeMinDefault = 512 << 20   // bytes
	diskFilesMin       = 1024        // free inodes; the state and Raft's log create a file every few seconds
	diskInterval       = time.Second // between checks
	// Proofs are accepted again at a quarter above the minimum, to avoid flapping.
	diskHysteresisDivisor = 4
	// The floor is a quarter of the minimum. A larger minimum than the default does not raise it.
	diskFloorDivisor     = 4
	diskRetryAfter       = 30 * time.Second // sent to clients if no voter has enough space
	diskTransferInterval = 10 * time.Second // between searches for a voter with a better disk
	diskQueryTimeout     = time.Second      // for each voter; short, because no proofs are accepted meanwhile
)

// DiskSpace is the free space of a file system.
type DiskSpace struct {
	Bytes int64
	Files uint64 // inodes; math.MaxInt64 if the file system has no limit
}

func (s DiskSpace) String() string {
	return fmt.Sprintf("%d MiB and %d files (inodes)", s.Bytes>>20, s.Files)
}

func (s DiskSpace) isAtLeast(minimum DiskSpace) bool {
	return s.Bytes >= minimum.Bytes && s.Files >= minimum.Files
}

// diskMonitor tracks whether the data directory's file system has enough free bytes and inodes to accept proofs.
type diskMonitor struct {
	dir          string
	freeBytesMin int64 // a negative value disables the checks of both bytes and inodes
	freeSpace    func(dir string) (DiskSpace, error)
	logger       *slog.Logger

	free            atomic.Pointer[DiskSpace] // at the last check; nil before the first
	isLow           atomic.Bool
	allVotersLow    atomic.Bool // as far as known, no other voter has enough space either
	transferTriedAt time.Time   // last search for a voter with a better disk; owned by the leader loop
}

func newDiskMonitor(cfg Config) *diskMonitor {
	return &diskMonitor{dir: cfg.DataDir, freeBytesMin: cfg.DiskFreeMin, freeSpace: cfg.FreeSpace, logger: cfg.Logger}
}

// lowThreshold returns the free space below which the disk counts as low.
func (m *diskMonitor) lowThreshold() DiskSpace { return DiskSpace{m.freeBytesMin, diskFilesMin} }

// resumeThreshold returns the free space at which a low disk counts as recovered.
func (m *diskMonitor) resumeThreshold() DiskSpace {
	low := m.lowThreshold()
	return DiskSpace{low.Bytes + low.Bytes/diskHysteresisDivisor, low.Files + low.Files/diskHysteresisDivisor}
}

// floor returns the free space below which not even an operator's proof is accepted.
func (m *diskMonitor) floor() DiskSpace {
	return DiskSpace{min(m.freeBytesMin, diskFreeMinDefault) / diskFloorDivisor, diskFilesMin / diskFloorDivisor}
}

// spareBytes returns the free bytes beyond those that a leader needs to accept proofs. The Raft log may use them to
// retain entries for voters that are catching up.
func (m *diskMonitor) spareBytes() uint64 {
	free := m.free.Load()
	if free == nil {
		return 0
	}
	return uint64(max(0, free.Bytes-max(0, m.resumeThreshold().Bytes)))
}

// refresh measures the free space, and updates isLow with hysteresis. It logs each change. If the measurement fails,
// the previous result stays.
func (m *diskMonitor) refresh() {
	free, err := m.freeSpace(m.dir)
	if err != nil {
		m.logger.Warn("cannot read the free disk space", "error", err)
		return
	}

	m.free.Store(&free)
	switch wasLow := m.isLow.Load(); {
	case m.freeBytesMin >= 0 && !wasLow && !free.isAtLeast(m.lowThreshold()):
		m.isLow.Store(true)
		m.logger.Error("the disk is nearly full; as leader, this node will accept only operators' proofs",
			"free", free, "least", m.lowThreshold(), "until", m.resumeThreshold())
	case wasLow && (m.freeBytesMin < 0 || free.isAtLeast(m.resumeThreshold())):
		m.isLow.Store(false)
		m.logger.Info("disk space has recovered", "free", free)
	}
}

// lowSpaceError returns the [*OverloadedError] with which a leader rejects proofs while its disk is low, or nil.
func (m *diskMonitor) lowSpaceError() error {
	if !m.isLow.Load() {
		return nil
	}

	retry := diskRetryAfter
	if !m.allVotersLow.Load() {
		retry = time.Second // another voter is about to become the leader
	}

	free := *m.free.Load()
	enough := m.resumeThreshold()
	cause := fmt.Errorf("%w: %d MiB free, and %d MiB is required to accept proofs again: "+
		"delete files or expand the disk",
		ErrDiskLow, free.Bytes>>20, enough.Bytes>>20)
	if free.Bytes >= enough.Bytes {
		cause = fmt.Errorf("%w: only %d inodes are free (see `df -i`), and %d are required to accept proofs "+
			"again: delete files or move the data directory to a file system with more inodes",
			ErrDiskLow, free.Files, enough.Files)
	}
	return &OverloadedError{RetryAfter: retry, Cause: cause}
}

// floorError is [diskMonitor.lowSpaceError] for a disk that is below the floor. It returns nil for any other.
func (m *diskMonitor) floorError() error {
	if !m.isLow.Load() || m.free.Load().isAtLeast(m.floor()) {
		return nil
	}
	return m.lowSpaceError()
}

// CheckDiskSpace returns an [*OverloadedError] that matches [ErrDiskLow] if only the reserve of this node's disk is
// left. The caller may then propose only operators' proofs.
func (r *Region) CheckDiskSpace() error { return r.diskSpace.lowSpaceError() }

// checkDiskOnDemand measures the free space now if this is the region's only voter ([Config.Alone]), which costs one
// system call. Such a voter does not poll with watchDisk, because it has nobody to transfer leadership to.
func (r *Region) checkDiskOnDemand() {
	if r.cfg.Alone {
		r.diskSpace.refresh()
	}
}

// watchDisk measures the free space every diskInterval, until the region closes.
func (r *Region) watchDisk() {
	for periodic.Sleep(r.ctx, diskInterval) == nil {
		r.diskSpace.refresh()
	}
}

// transferIfDiskLow transfers leadership to a voter with enough space if this leader's disk is nearly full. It tries at
// most once per diskTransferInterval.
func (r *Region) transferIfDiskLow(ctx context.Context) {
	if !r.diskSpace.isLow.Load() || time.Since(r.diskSpace.transferTriedAt) < diskTransferInterval {
		return
	}

	r.diskSpace.transferTriedAt = time.Now()
	for _, id := range r.otherVoters() {
		if peer, err := r.queryPeer(ctx, id, diskQueryTimeout); err != nil || peer.DiskLow {
			continue
		}
		r.cfg.Logger.Info("the disk is nearly full: transferring leadership", "peer", string(id))
		err := r.LeadershipTransfer(ctx, id)
		if err == nil {
			return
		}
		r.cfg.Logger.Warn("failed to transfer leadership", "error", err)
	}

	// No voter could take over, so clients are told to wait longer. A canceled search proves nothing.
	r.diskSpace.allVotersLow.Store(ctx.Err() == nil)
}
