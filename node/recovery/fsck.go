package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
)

// FsckReport is the result of [Fsck].
type FsckReport struct {
	DataDir string
	Dir     string // the directory that was checked
	Applied uint64 // last Raft index; 0 on a read replica
	// Document is the data directory's federation document, or nil if it has none yet.
	Document *federation.Document
	fsm.Rederived

	MissingInputs audit.MissingInputs // zero on a read replica, which stores none
}

// Fsck replays every entry of a data directory, and compares the root, the state and all sessions with those on
// the disk. The node must not be running. Fsck does not change the data directory; it writes to a temporary directory
// below scratch. On a pruned ledger, execution begins at the older snapshot: see [fsm.Rederived]. On a voter, it also
// checks Raft's log, term and vote, and all attachments.
func Fsck(ctx context.Context, dir, scratch string, progress fsm.Progress) (report FsckReport, err error) {
	h, stateDir, err := findState(dir)
	if err != nil {
		return report, err
	}

	report.DataDir = dir
	report.Document = h.Document
	report.Dir = stateDir
	err = report.fsck(ctx, fsm.Config{Region: h.Identity.Region, Own: h.Document}, scratch, progress)
	if err != nil || !h.Votes() {
		return report, err
	}

	err = withStoppedNode(dir, func(voter *stoppedNode) error { return report.checkVoterFiles(ctx, voter, scratch) })
	return report, err
}

// checkVoterFiles checks the Raft log and the attachments of a voter, and counts its missing inputs.
func (report *FsckReport) checkVoterFiles(ctx context.Context, voter *stoppedNode, scratch string) (err error) {
	const advice = `see "Check a disk" in docs/cluster/backup.md`

	tmp, err := os.MkdirTemp(scratch, "bizra-fsck-")
	if err != nil {
		return fmt.Errorf("fsck: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()

	erasures, err := voter.view.Memories().Erasures(0)
	if err != nil {
		return err
	}

	staged, err := region.CheckDataDir(report.DataDir, tmp, erasures)
	switch {
	case errors.Is(err, attachmentstore.ErrDamaged):
		return fmt.Errorf("%w: %s", err, advice)
	case region.IsDamaged(err):
		return fmt.Errorf("%w. This voter will not start: %s", err, advice)
	case err != nil:
		return err
	}

	inputs, err := voter.findAbsentInputs(ctx)
	if err != nil {
		return err
	}

	// After a crash, the latest inputs may be only among the staged attachments.
	report.MissingInputs = inputs.Missing(erasures, func(_ int64, digest [32]byte) bool { return staged[digest] })
	if len(report.MissingInputs.Unaccepted) > 0 {
		return fmt.Errorf("%v: %s", report.MissingInputs, advice)
	}
	return nil
}

// FsckMirror is [Fsck] for the mirror of another region's ledger. A damaged mirror may be deleted; the node makes
// another.
func FsckMirror(
	ctx context.Context, dir, regionName, scratch string, progress fsm.Progress,
) (report FsckReport, err error) {
	h, err := datadir.Open(dir)
	if err != nil {
		return report, err
	}
	if h.Document == nil {
		return report, fmt.Errorf("fsck: %s has no federation document yet, so it has no mirror of another region: "+
			"start its node once with --join",
			dir)
	}
	if _, known := h.Document.Region(regionName); !known || regionName == h.Identity.Region {
		return report, fmt.Errorf("fsck: the federation document has no other region %q, so %s has no such mirror",
			regionName, dir)
	}

	report.DataDir = dir
	report.Document = h.Document
	report.Dir = h.Path(datadir.MirrorDir(h.Document, regionName))
	err = report.fsck(ctx, fsm.Config{Region: regionName, Own: h.Document}, scratch, progress)
	return report, err
}

func (report *FsckReport) fsck(ctx context.Context, cfg fsm.Config, scratch string, progress fsm.Progress) (err error) {
	st, err := openStopped(report.DataDir, report.Dir)
	if err != nil {
		return fmt.Errorf("fsck: %w", err)
	}
	defer func() { err = errors.Join(err, st.Close()) }()

	tmp, err := os.MkdirTemp(scratch, "bizra-fsck-")
	if err != nil {
		return fmt.Errorf("fsck: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()

	again, err := pebblestore.Open(filepath.Join(tmp, "state"), pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, again.Close()) }()

	if report.Applied, err = fsm.CheckApplied(ctx, st, cfg, progress); err != nil {
		return fmt.Errorf("fsck: %w", err)
	}

	snapshots := snapshot.NewDir(snapshot.PathOf(report.Dir))
	if report.Rederived, err = snapshots.Rederive(ctx, st, again, cfg, progress); err != nil {
		return fmt.Errorf("fsck: %w", err)
	}
	return nil
}
