package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/callindex"
)

const (
	pruneFirstDelay = 5 * time.Second
	pruneInterval   = time.Minute
	measureInterval = 5 * time.Minute
)

// pruning runs the node's [retention.Pruner], tells it which entries are still needed, and measures the data directory.
type pruning struct {
	cfg         *Config
	dataDir     *datadir.DataDir
	log         *slog.Logger
	document    func() *federation.Document
	state       *state
	voter       *voter
	stores      *stores
	callIndex   *atomic.Pointer[callindex.Index]
	isVoter     func() bool
	access      *p2p.Access   // set by startRetention
	anchorRelay *anchor.Relay // set by startRetention

	pruner                *retention.Pruner
	pruneTask             periodic.Task        // runs [Node.Prune]
	prunedDocumentVersion atomic.Int64         // see recordCertifiedDocumentVersion; 0 before the first round
	meter                 *retention.DiskMeter // nil without a real disk
	measureTask           periodic.Task        // runs measureDataDir
}

// initRetention sets up [stores] and [pruning], without starting any task. It fails on a voter that would prune without
// an archive setting.
func (n *Node) initRetention() error {
	if err := n.cfg.Keep.CheckArchive(n.cfg.Archive); err != nil && n.dataDir.Votes() {
		return err
	}

	aside, err := retention.OpenAside(n.dataDir.Path(datadir.DirSetAside), n.cfg.Env.RemoveStore, n.log)
	if err != nil {
		return err
	}

	n.stores = stores{
		cfg: &n.cfg, dataDir: n.dataDir, log: n.log, document: n.Document, state: n.state, voter: &n.voter,
		aside: aside, pruneTask: &n.pruning.pruneTask,
	}
	n.pruning = pruning{
		cfg: &n.cfg, dataDir: n.dataDir, log: n.log, document: n.Document, state: n.state, voter: &n.voter,
		stores: &n.stores, callIndex: &n.callIndex, isVoter: n.isVoter,
	}
	n.pruning.pruner = &retention.Pruner{
		Keep:        n.cfg.Keep,
		Archive:     n.cfg.Archive,
		Journal:     n.dataDir.Path(datadir.FileRetention),
		Aside:       aside,
		Wall:        n.cfg.Env.Wall,
		HistoryDays: n.pruning.historyDays,
		ReadStore:   n.stores.readStore,
		Attested:    n.ledgers.attestedSize,
		Log:         n.log,
	}
	if n.cfg.sharesProcess() {
		return nil
	}

	n.pruning.meter = retention.OpenDiskMeter(n.dataDir.Dir)
	set := instrument.New(n.registry, "bizra", nil)
	set.GaugeFunc("disk_used_bytes", "Size of the node's data directory in bytes.", func() float64 {
		return float64(n.pruning.meter.Used())
	})
	return nil
}

// isDataDirMissing reports whether the data directory was deleted or moved while the node runs.
func (n *Node) isDataDirMissing() bool {
	if n.cfg.sharesProcess() {
		return false
	}
	_, err := os.Stat(n.dataDir.Dir)
	return errors.Is(err, fs.ErrNotExist)
}

// isVoter reports whether the node is a voter. The data directory shows that before Raft starts, and a running Raft
// shows it even if the directory has disappeared. Both count, because a voter must never get a read replica's retention
// period.
func (n *Node) isVoter() bool { return n.voter.runsRaft() || n.dataDir.Votes() }

// startRetention starts the tasks that write snapshots, prune the ledgers and measure the data directory.
func (n *Node) startRetention() error {
	n.pruning.access = n.access
	n.pruning.anchorRelay = n.anchorRelay

	// Simulated nodes that share their ledgers neither prune nor use state sync, and thousands of them must not write
	// snapshots.
	if n.cfg.Memo.OpenMirror != nil {
		return nil
	}

	n.pruning.pruneTask.Start(pruneFirstDelay, func() time.Duration {
		n.Prune(n.ctx)
		return pruneInterval
	})
	if n.pruning.meter != nil {
		n.pruning.measureTask.Start(0, func() time.Duration {
			return n.pruning.measureDataDir(n.NotReady() == "", n.startedAt)
		})
	}

	n.closers.Add(func() error {
		n.pruning.pruneTask.Stop()
		n.pruning.measureTask.Stop()
		return nil
	})
	return nil
}

// Prune runs a round of pruning now, as the node does every minute: it writes the snapshots that are due, and deletes
// what [Config.Keep] allows. The result says what pruning is waiting for.
func (n *Node) Prune(ctx context.Context) wire.RetentionStatus {
	n.pruning.recordCertifiedDocumentVersion()

	isVoter := n.isVoter()
	n.pruning.pruner.Run(ctx, isVoter, n.pruning.ledgersToPrune(isVoter))
	return n.pruning.pruner.Progress().RetentionStatus
}

// recordCertifiedDocumentVersion remembers which version of the federation document the latest certificate names. A
// snapshot from this round of [Node.Prune] is certified under that version.
func (p *pruning) recordCertifiedDocumentVersion() {
	version := int64(1)

	// The round itself reports a state that cannot be read.
	_ = fsm.WithView(p.state, func(v *fsm.View) error {
		unsigned, _, err := v.LatestCertificate()
		if unsigned != nil {
			version = unsigned.Document
		}
		return err
	})
	p.prunedDocumentVersion.Store(version)
}

// renewSnapshotAfterKeyChange starts a round of pruning immediately if the keys have changed since the last one. New
// nodes reject all snapshots under the old keys, so the next snapshot must not wait. It is called for each applied
// certificate.
func (p *pruning) renewSnapshotAfterKeyChange() {
	if version := p.prunedDocumentVersion.Load(); version > 0 && version < p.document().KeysSince() {
		p.pruneTask.RunWithin(0)
	}
}

func (p *pruning) historyDays() int { return int(p.document().Constitution.Limits.HistoryDays) }

// measureDataDir records the size of the data directory, and returns the delay until the next measurement. While the
// node is not ready, the delay starts at one second and grows with its uptime.
func (p *pruning) measureDataDir(ready bool, startedAt time.Time) time.Duration {
	if err := p.meter.Measure(p.cfg.Env.Wall(), ready); err != nil {
		p.log.Warn("failed to save the size of the data directory", "error", err)
	}
	if !ready {
		return min(measureInterval, max(time.Second, time.Since(startedAt)))
	}
	return measureInterval
}

// addToStatus adds the retention period, the stores that are set aside, and the disk forecast to a status.
func (p *pruning) addToStatus(status *wire.Status) {
	progress := p.pruner.Progress()
	status.Retention = progress.RetentionStatus
	if fault := p.state.archive.Fault(); fault != nil && status.Retention.ArchiveFault == "" {
		status.Retention.ArchiveFault = fmt.Sprintf("%v: restore the file from another copy if you have one, and "+
			"run `bizra ledger backup --all --out %s`", fault, format.Shell(p.cfg.Archive))
	}
	status.SetAside = p.pruner.Aside.List()
	for i := range status.Voters {
		if status.Voters[i].PeerID == status.PeerID {
			status.Voters[i].Retention = p.cfg.retentionOptions()
		}
	}

	// The pruner's value may be stale: it may not have run yet, or not since the node's role or document changed.
	status.Retention.KeepDays = 0
	if p.cfg.Keep.Prunes(p.isVoter()) {
		status.Retention.KeepDays = max(progress.KeepDays, int(p.cfg.Keep), p.historyDays())
		status.Retention.RaisedByHistory = p.cfg.Keep > 0 && p.historyDays() > int(p.cfg.Keep)
	}

	if p.meter == nil {
		return
	}

	if status.Disk == nil { // only a voter watches its free space
		free, err := p.stores.freeSpace()
		if err != nil {
			return
		}
		status.Disk = &wire.DiskStatus{FreeBytes: free.Bytes, FreeFiles: free.Files, MinBytes: -1}
	}
	p.meter.Forecast(status.Disk, p.cfg.Env.Wall(), progress.GrowingDays)
}

// forecastFullDisk returns the date on which the disk will be full, or "". It implements
// [voters.StatusConfig.DiskFullOn].
func (p *pruning) forecastFullDisk(freeBytes, minBytes int64) string {
	disk := wire.DiskStatus{FreeBytes: freeBytes, MinBytes: minBytes}
	if p.meter != nil {
		p.meter.Forecast(&disk, p.cfg.Env.Wall(), p.pruner.Progress().GrowingDays)
	}
	return disk.FullOn
}

// ledgersToPrune returns the node's own ledger, followed by its mirrors. It omits those that simulated nodes share
// through [Memo].
func (p *pruning) ledgersToPrune(isVoter bool) []retention.Ledger {
	if !isVoter && p.cfg.Memo.OpenReadReplicaState != nil {
		return nil
	}

	ledgers := []retention.Ledger{{
		Region:    p.dataDir.Identity.Region,
		State:     p.state,
		Snapshots: p.stores.ownSnapshots(),
		Holds: []retention.Hold{
			{Name: wire.WaitsForExport, Reached: p.exportedUpTo},
			{Name: wire.WaitsForParent, Reached: p.anchoredUpTo},
			{Name: wire.WaitsForArchive, Reached: p.archivedUpTo}, // last, because it reads every entry
		},
		FindArchive:     p.findArchive,
		TrimIndex:       p.trimCallIndex,
		TrimAttachments: p.trimAttachments,
		TrimLog:         p.trimRaftLog,
		Expire:          p.expireAttachments,
	}}

	// A store that is set aside must also be archived before it expires. Without the required archive setting,
	// archivedUpTo fails, so the store is kept.
	lacksArchive := isVoter && p.cfg.Keep.CheckArchive(p.cfg.Archive) != nil
	if p.cfg.archiveDir() != "" || lacksArchive {
		ledgers[0].Archived = p.archivedUpTo
	}

	for _, region := range p.access.ForeignRegions() {
		if mirror := p.voter.mirrorOf(region); mirror != nil && p.cfg.Memo.OpenMirror == nil {
			ledgers = append(ledgers, retention.Ledger{
				Region:    region,
				State:     mirror,
				Snapshots: p.stores.mirrorSnapshots(region),
				Keys:      p.document(),
			})
		}
	}
	return ledgers
}

// Prune deletes the current machine's entries before first, as [fsm.Machine.Prune] does. It does nothing if the machine
// cannot be pruned.
func (s *state) Prune(ctx context.Context, first int64) error {
	machine, release, err := s.Acquire()
	if err != nil {
		return err
	}

	// Release the machine right away, so that replacing it need not wait for the pruning. Closing it ends the pruning.
	release()

	if stored, ok := machine.(retention.State); ok {
		return stored.Prune(ctx, first)
	}
	return nil
}

// archivedUpTo returns the end of the entries in [from, to) that the archive contains, or to if no archive is required.
// On a voter, the archive must contain their attachments too. It implements [retention.Hold.Reached].
func (p *pruning) archivedUpTo(ctx context.Context, from, to int64) (int64, error) {
	var attachments backup.AttachmentReader
	if voter := p.voter.raft.Load(); voter != nil {
		// A read replica may have become a voter since this round began, or since its options were checked.
		if !p.cfg.Keep.Prunes(true) {
			return from, fsm.ErrNoState
		}
		if p.cfg.Archive == "" {
			return from, retention.ErrNeedsArchive
		}
		attachments = voter.AttachmentsFrom
	}

	if p.cfg.archiveDir() == "" {
		return to, nil
	}
	return p.state.archive.Covers(ctx, p.state, attachments, from, to)
}

// findArchive returns the index of the archive's first entry, or an error if the archive is not mounted. It also
// notices when a damaged archive has been repaired. It implements [retention.Ledger.FindArchive].
func (p *pruning) findArchive(ctx context.Context) (first int64, err error) {
	if p.cfg.archiveDir() == "" {
		return 0, nil
	}

	start, err := p.state.archive.Start(ctx)
	if err != nil || p.state.archive.Fault() == nil {
		return start.First, err
	}

	// The round itself reports a state that cannot be read.
	_ = fsm.WithView(p.state, func(v *fsm.View) error {
		erasures, err := v.Memories().Erasures(0)
		if err == nil {
			p.state.archive.Recheck(v.Ledger(), erasures)
		}
		return err
	})
	return start.First, nil
}

// exportedUpTo returns the end of the entries in [from, to) whose calls have been exported, or to if nothing exports
// them. It implements [retention.Hold.Reached].
func (p *pruning) exportedUpTo(ctx context.Context, from, to int64) (int64, error) {
	index := p.callIndex.Load()
	switch {
	case p.cfg.Logs.URL == "" && p.cfg.API.CallIndex == nil: // whoever passes in an index may export it
		return to, nil
	case index == nil:
		return from, errors.New("calls cannot be exported without the call index")
	}

	needed, err := index.NeededFrom(ctx)
	if err != nil {
		return from, err
	}
	if needed < to {
		return needed, fmt.Errorf("calls from entry %d onward have not been exported", needed)
	}
	return to, nil
}

// anchoredUpTo returns the end of the entries in [from, to) that the parent federation has anchored, or to if there is
// no parent. It implements [retention.Hold.Reached].
func (p *pruning) anchoredUpTo(ctx context.Context, from, to int64) (int64, error) {
	if p.anchorRelay.ParentStatus() == nil {
		return to, nil
	}
	status, err := p.anchorRelay.Status(ctx)
	if err != nil {
		return from, fmt.Errorf("failed to determine the last anchor: %w", err)
	}
	if status.Parent == nil {
		return to, nil
	}

	size := status.Parent.RootSize
	if last := status.Parent.Anchor; last != nil {
		size = max(size, last.Size)
	}
	if size < to {
		return size, fmt.Errorf("the parent has anchored only %s", format.Count(size, "entry", "entries"))
	}
	return to, nil
}

// trimCallIndex deletes the calls of the entries before first from the call index.
func (p *pruning) trimCallIndex(ctx context.Context, first int64) error {
	if index := p.callIndex.Load(); index != nil {
		return index.PruneBefore(ctx, first)
	}
	return nil
}

// trimRaftLog truncates a voter's Raft log after entries were pruned. It implements [retention.Ledger.TrimLog].
func (p *pruning) trimRaftLog(ctx context.Context) error {
	if voter := p.voter.raft.Load(); voter != nil {
		return voter.CompactLog(ctx)
	}
	return nil
}

// trimAttachments deletes a voter's attachments of the entries before first.
func (p *pruning) trimAttachments(ctx context.Context, first int64) error {
	if voter := p.voter.raft.Load(); voter != nil {
		return voter.PruneAttachments(ctx, first)
	}
	return nil
}
