package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
)

const (
	pruneFirstDelay = 5 * time.Second
	pruneInterval   = time.Minute
	measureInterval = 5 * time.Minute
)

// openRetention makes the parts that the status reads.
func (n *Node) openRetention() error {
	if err := n.cfg.Keep.CheckArchive(n.cfg.Archive); err != nil && n.dataDir.Votes() {
		return err
	}

	aside, err := retention.OpenAside(n.dataDir.Path(datadir.DirSetAside), n.cfg.Env.RemoveStore, n.log)
	if err != nil {
		return err
	}

	n.pruner = &retention.Pruner{
		Keep:        n.cfg.Keep,
		Archive:     n.cfg.Archive,
		Journal:     n.dataDir.Path(datadir.FileRetention),
		Aside:       aside,
		Wall:        n.cfg.Env.Wall,
		HistoryDays: n.historyDays,
		ReadStore:   n.readStore,
		Attested:    n.attestedIn,
		Log:         n.log,
	}
	if n.isOneOfMany() {
		return nil
	}

	n.meter = retention.OpenDiskMeter(n.dataDir.Dir)
	set := instrument.New(n.registry, "bizra", nil)
	n.pruner.RegisterMetrics(set)
	set.GaugeFunc("disk_used_bytes", "Size of the node's data directory in bytes.", func() float64 {
		return float64(n.meter.Used())
	})
	return nil
}

// isOneOfMany reports whether the node shares its process and its metrics with others, and has no real disk.
func (n *Node) isOneOfMany() bool { return n.cfg.HTTP == HTTPInMemory || n.cfg.HTTP == HTTPDisabled }

// dirMissing reports whether the data directory has vanished under the node.
func (n *Node) dirMissing() bool {
	if n.isOneOfMany() {
		return false
	}
	_, err := os.Stat(n.dataDir.Dir)
	return errors.Is(err, fs.ErrNotExist)
}

// votes reports whether the node is a voter. Its data directory says so before Raft starts, and Raft says so whatever
// happens to the directory. A voter must never get a read replica's retention period.
func (n *Node) votes() bool { return n.runsRaft() || n.dataDir.Votes() }

// startRetention starts to write snapshots, to prune and to measure the data directory.
func (n *Node) startRetention() error {
	// Nodes that share their ledgers neither prune nor sync, and thousands of them must not write snapshots.
	if n.cfg.Memo.OpenMirror != nil {
		return nil
	}

	n.pruneTask.Start(pruneFirstDelay, func() time.Duration {
		n.Prune(n.ctx)
		return pruneInterval
	})
	if n.meter != nil {
		n.measureTask.Start(0, n.measureHome)
	}

	n.closers.Add(func() error {
		n.pruneTask.Stop()
		n.measureTask.Stop()
		return nil
	})
	return nil
}

// Prune does now what the node does every minute: it writes the snapshots that are due, and deletes what [Config.Keep]
// allows. It returns what pruning waits for.
func (n *Node) Prune(ctx context.Context) wire.RetentionStatus {
	n.noteCertifiedDocument()

	votes := n.votes()
	n.pruner.Run(ctx, votes, n.prunedLedgers(votes))
	return n.pruner.Progress().RetentionStatus
}

// noteCertifiedDocument remembers the document under which a round of [Node.Prune] can write a snapshot.
func (n *Node) noteCertifiedDocument() {
	version := int64(1)

	// The round itself reports a state that cannot be read.
	_ = n.Read(func(v *fsm.View) error {
		seal, _, err := v.LatestCertificate()
		if seal != nil {
			version = seal.Document
		}
		return err
	})
	n.prunedDocument.Store(version)
}

// renewRetiredSnapshot is called for each applied certificate. After a change of keys, new nodes refuse all earlier
// snapshots, so the next one must not wait for the next round.
func (n *Node) renewRetiredSnapshot() {
	if version := n.prunedDocument.Load(); version > 0 && version < n.Document().KeysSince() {
		n.pruneTask.RunWithin(0)
	}
}

func (n *Node) historyDays() int { return int(n.Document().Constitution.Limits.HistoryDays) }

// measureHome returns the delay until the next call.
func (n *Node) measureHome() time.Duration {
	ready := n.NotReady() == ""
	if err := n.meter.Measure(n.cfg.Env.Wall(), ready); err != nil {
		n.log.Warn("failed to save the size of the data directory", "error", err)
	}
	if !ready {
		return min(measureInterval, max(time.Second, time.Since(n.started)))
	}
	return measureInterval
}

// retentionOptions returns --keep and --archive as they apply to a voter, in a form that voters can compare.
func (n *Node) retentionOptions() string {
	text := "--keep " + cmp.Or(n.cfg.Keep, retention.All).String()
	if n.cfg.Archive != "" {
		text += " --archive " + filepath.Clean(n.cfg.Archive)
	}
	return voters.CutOptions(text)
}

// addRetention adds to a status what the node keeps, and how its disk grows.
func (n *Node) addRetention(status *wire.Status) {
	progress := n.pruner.Progress()
	status.Retention = progress.RetentionStatus
	status.SetAside = n.pruner.Aside.List()
	for i := range status.Voters {
		if status.Voters[i].PeerID == status.PeerID {
			status.Voters[i].Retention = n.retentionOptions()
		}
	}

	// The pruner's value may be stale: it may not have run yet, or not since the node's role or document changed.
	status.Retention.KeepDays = 0
	if n.cfg.Keep.Prunes(n.votes()) {
		status.Retention.KeepDays = max(progress.KeepDays, int(n.cfg.Keep), n.historyDays())
	}

	if n.meter == nil {
		return
	}

	if status.Disk == nil { // only a voter watches its free space
		free, err := n.freeSpace()
		if err != nil {
			return
		}
		status.Disk = &wire.DiskStatus{FreeBytes: free.Bytes, FreeFiles: free.Files, MinBytes: -1}
	}
	n.meter.Forecast(status.Disk, n.cfg.Env.Wall(), progress.GrowingDays)
}

// prunedLedgers returns the node's own ledger and its mirrors, without those that nodes share through [Memo].
func (n *Node) prunedLedgers(votes bool) []retention.Ledger {
	if !votes && n.cfg.Memo.OpenReadReplicaState != nil {
		return nil
	}

	ledgers := []retention.Ledger{{
		Region:    n.dataDir.Identity.Region,
		State:     n.state,
		Snapshots: n.snapshots(),
		Holds: []retention.Hold{
			{Name: wire.WaitsForExport, Reached: n.exported},
			{Name: wire.WaitsForParent, Reached: n.anchored},
			{Name: wire.WaitsForArchive, Reached: n.archived}, // last, because it reads every entry
		},
		FindArchive:     n.findArchive,
		TrimIndex:       n.trimIndex,
		TrimAttachments: n.trimTexts,
		TrimLog:         n.trimLog,
	}}

	lacksArchive := votes && n.cfg.Keep.CheckArchive(n.cfg.Archive) != nil
	if n.cfg.archiveFolder() != "" || lacksArchive {
		ledgers[0].Archived = n.archived
	}

	for _, region := range n.access.ForeignRegions() {
		if mirror := n.mirrorOf(region); mirror != nil && n.cfg.Memo.OpenMirror == nil {
			ledgers = append(ledgers, retention.Ledger{
				Region:    region,
				State:     mirror,
				Snapshots: n.mirrorSnapshots(region),
				Keys:      n.Document(),
			})
		}
	}
	return ledgers
}

// Prune is [fsm.Machine.Prune] of the current machine.
func (s *state) Prune(ctx context.Context, first int64) error {
	machine, release, err := s.Acquire()
	if err != nil {
		return err
	}
	release() // a machine that is closed ends the pruning, so its replacement need not wait

	if stored, ok := machine.(retention.State); ok {
		return stored.Prune(ctx, first)
	}
	return nil
}

// archived implements [retention.Hold] for the backup.
func (n *Node) archived(ctx context.Context, from, to int64) (int64, error) {
	var texts backup.AttachmentReader
	if voter := n.voter.raft.Load(); voter != nil {
		// A read replica may have become a voter since this round began, or since its options were checked.
		if !n.cfg.Keep.Prunes(true) {
			return from, fsm.ErrNoState
		}
		if n.cfg.Archive == "" {
			return from, retention.ErrNeedsArchive
		}
		texts = voter.AttachmentsFrom
	}

	folder := n.cfg.archiveFolder()
	if folder == "" {
		return to, nil
	}

	return backup.Dir(folder).Covers(ctx, n.state, texts, from, to)
}

// findArchive implements [retention.Ledger.FindArchive].
func (n *Node) findArchive(ctx context.Context) (first int64, err error) {
	archive := backup.Dir(n.cfg.archiveFolder())
	if archive == "" {
		return 0, nil
	}
	if _, err := archive.Mounted(ctx); err != nil {
		return 0, err
	}

	start, err := archive.Start()
	return start.First, err
}

// exported implements [retention.Hold] for the receiver of logs.
func (n *Node) exported(ctx context.Context, from, to int64) (int64, error) {
	index := n.callIndex.Load()
	switch {
	case n.cfg.Logs.URL == "" && n.cfg.API.CallIndex == nil: // whoever passes in an index may export it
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

// anchored implements [retention.Hold] for the parent.
func (n *Node) anchored(ctx context.Context, from, to int64) (int64, error) {
	if n.relay.ParentStatus() == nil {
		return to, nil
	}
	status, err := n.relay.Status(ctx)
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
		return size, fmt.Errorf("the parent has anchored only %d entries", size)
	}
	return to, nil
}

// trimIndex deletes the calls of pruned entries.
func (n *Node) trimIndex(ctx context.Context, first int64) error {
	if index := n.callIndex.Load(); index != nil {
		return index.PruneBefore(ctx, first)
	}
	return nil
}

// trimLog implements [retention.Ledger.TrimLog].
func (n *Node) trimLog(ctx context.Context) error {
	if voter := n.voter.raft.Load(); voter != nil {
		return voter.CutLog(ctx)
	}
	return nil
}

// trimTexts deletes the texts of pruned entries.
func (n *Node) trimTexts(ctx context.Context, first int64) error {
	if voter := n.voter.raft.Load(); voter != nil {
		return voter.PruneAttachments(ctx, first)
	}
	return nil
}
