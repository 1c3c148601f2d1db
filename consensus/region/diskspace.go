package region

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// A leader whose disk is nearly full accepts no more proofs, because pending Raft entries, seals, compaction and a
// snapshot need the rest of the space. It transfers leadership to a voter with enough space, if there is one. Followers
// with a full disk continue as long as they can.
const (
	diskFreeMinDefault = 512 << 20   // bytes
	diskFilesMin       = 1024        // free inodes; the state and Raft's log create a file every few seconds
	diskInterval       = time.Second // between checks
	// Proofs are accepted again with a quarter more than the minimum, to avoid switching back and forth.
	diskResumeShare  = 4
	diskRetryAfter   = 30 * time.Second // sent to clients if no voter has enough space
	diskMoveInterval = 10 * time.Second // between searches for a voter with enough space
	diskAskTimeout   = time.Second      // for each voter; short, because no proofs are accepted meanwhile
)

// DiskSpace is the free space of a file system.
type DiskSpace struct {
	Bytes int64
	Files uint64 // inodes; math.MaxInt64 if the file system has no limit
}

func (s DiskSpace) String() string {
	return fmt.Sprintf("%d MiB and %d files (inodes)", s.Bytes>>20, s.Files)
}

func (s DiskSpace) atLeast(least DiskSpace) bool {
	return s.Bytes >= least.Bytes && s.Files >= least.Files
}

type diskMonitor struct {
	dir    string
	min    int64 // bytes; negative disables the check of files too
	space  func(dir string) (DiskSpace, error)
	logger *slog.Logger

	free    atomic.Pointer[DiskSpace] // at the last check; nil before the first
	low     atomic.Bool
	allLow  atomic.Bool // as far as known, no other voter has enough space either
	askedAt time.Time   // when the other voters were last asked; owned by the goroutine that leads
}

func newDiskMonitor(cfg Config) *diskMonitor {
	return &diskMonitor{dir: cfg.DataDir, min: cfg.DiskFreeMin, space: cfg.FreeSpace, logger: cfg.Logger}
}

func (r *diskMonitor) required() DiskSpace { return DiskSpace{r.min, diskFilesMin} }

func (r *diskMonitor) resumeAt() DiskSpace {
	l := r.required()
	return DiskSpace{l.Bytes + l.Bytes/diskResumeShare, l.Files + l.Files/diskResumeShare}
}

// spareBytes returns how many bytes of Raft entries may be kept for voters that are catching up.
func (r *diskMonitor) spareBytes() uint64 {
	free := r.free.Load()
	if free == nil {
		return 0
	}
	return uint64(max(0, free.Bytes-max(0, r.resumeAt().Bytes)))
}

func (r *diskMonitor) check() {
	free, err := r.space(r.dir)
	if err != nil {
		r.logger.Warn("cannot read the free disk space", "error", err)
		return
	}

	r.free.Store(&free)
	switch was := r.low.Load(); {
	case r.min >= 0 && !was && !free.atLeast(r.required()):
		r.low.Store(true)
		r.logger.Error("the disk is nearly full; this node will not accept proofs as leader",
			"free", free, "least", r.required(), "until", r.resumeAt())
	case was && (r.min < 0 || free.atLeast(r.resumeAt())):
		r.low.Store(false)
		r.logger.Info("disk space has recovered", "free", free)
	}
}

// refusal returns the reason why no proofs are accepted, or nil if they are.
func (r *diskMonitor) refusal() error {
	if !r.low.Load() {
		return nil
	}

	retry := diskRetryAfter
	if !r.allLow.Load() {
		retry = time.Second // another voter is about to become the leader
	}

	free := *r.free.Load()
	enough := r.resumeAt()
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

// checkDiskOnDemand takes the place of watchDisk on a voter that is alone, which has nobody to hand over to. It costs
// one system call.
func (r *Region) checkDiskOnDemand() {
	if r.cfg.Alone {
		r.diskSpace.check()
	}
}

func (r *Region) watchDisk() {
	for periodic.Sleep(r.ctx, diskInterval) == nil {
		r.diskSpace.check()
	}
}

// moveFromFullDisk transfers leadership to a voter with enough space if this leader's disk is nearly full.
func (r *Region) moveFromFullDisk(ctx context.Context) {
	if !r.diskSpace.low.Load() || time.Since(r.diskSpace.askedAt) < diskMoveInterval {
		return
	}

	r.diskSpace.askedAt = time.Now()
	for _, id := range r.otherVoters() {
		if peer, err := r.ask(ctx, id, diskAskTimeout); err != nil || peer.DiskLow {
			continue
		}
		r.cfg.Logger.Info("the disk is nearly full: transferring leadership", "peer", string(id))
		err := r.LeadershipTransfer(ctx, id)
		if err == nil {
			return
		}
		r.cfg.Logger.Warn("failed to transfer leadership", "error", err)
	}

	r.diskSpace.allLow.Store(ctx.Err() == nil)
}
