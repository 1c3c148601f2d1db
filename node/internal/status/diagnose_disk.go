package status

import (
	"fmt"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const (
	fullSoon        = 14 * 24 * time.Hour
	pruningLateDays = 2 // as in the alert BizraPruningLate

	// A mirror pauses when it takes more than the free space, together with what is set aside of its region. The
	// warning comes when the latter alone takes this share.
	asideShareOfFree = 4
)

// checkDisk finds the gravest problem of this node's disk.
func (d *diagnosis) checkDisk() {
	disk := d.Disk
	if disk == nil {
		return
	}

	const makeRoom = "Make room, give it a larger disk, or keep fewer days with `--keep`."
	text := "The disk of " + d.Node
	left := "It has " + format.Bytes(disk.FreeBytes) + " left"
	fullOn, err := time.Parse(time.DateOnly, disk.FullOn)

	switch {
	case disk.Low && disk.FreeBytes >= disk.MinBytes:
		detail := fmt.Sprintf("It has only %d free inodes and accepts no records while it leads.", disk.FreeFiles)
		d.add("disk-full", wire.SeverityFault, text+" is full", detail, makeRoom)
	case disk.Low:
		d.add("disk-full", wire.SeverityFault, text+" is full",
			left+" and accepts no records while it leads.", makeRoom)
	case err == nil && fullOn.Sub(d.now) < fullSoon:
		d.add("disk-full-soon", wire.SeverityNotice, text+" will be full on "+disk.FullOn, left+".", makeRoom)
	case disk.MinBytes > 0 && disk.FreeBytes < disk.WarnBytes():
		limit := ". Below " + format.Bytes(disk.MinBytes) + " it accepts no records while it leads."
		d.add("disk-low", wire.SeverityNotice, text+" is filling up", left+limit, makeRoom)
	}
}

// checkHorizon finds what clocks that were far ahead have done to the horizon.
func (d *diagnosis) checkHorizon() {
	const advice = "Correct the clocks. If they were ahead, adopt a constitution that was never in force, " +
		"for example with another limits.history_days: `bizra constitution apply`, or `bizra federation propose`."

	if until := d.Ledger.RefusesUntil; until != 0 {
		d.add("proofs-refused", wire.SeverityFault,
			"Region "+d.Region+" refuses correct proofs until "+until.Time().Format(time.DateOnly),
			"Its clocks were ahead for so long that it can no longer tell earlier proofs from replays.", advice)
		return
	}

	if until := d.Ledger.HorizonWaitsUntil; until != 0 && until.Time().After(d.now) {
		d.add("horizon-waits", wire.SeverityNotice, "The horizon waits until "+until.Time().Format(time.DateOnly),
			"The region’s clocks were ahead. Until then no session expires, and no node prunes.", advice)
	}
}

// checkRetention says why the node has entries that it should have deleted.
func (d *diagnosis) checkRetention() {
	kept := d.Retention
	if kept.WaitsFor == "" || kept.WaitsFor == wire.WaitsForHorizon {
		return // see checkHorizon
	}

	detail := format.Capitalize(kept.Reason) + ". Until then the node keeps its entries, and its disk grows."
	advice := map[string]string{
		wire.WaitsForSnapshot: "Check that the region gets certificates, and see the node’s log.",
		wire.WaitsForArchive:  "Check that the archive is mounted, and run `bizra ledger backup`.",
		wire.WaitsForExport:   "Repair the receiver of logs, or remove it.",
		wire.WaitsForParent:   "Check that the region anchors in its parent.",
		wire.WaitsForStore:    "See the node’s log, and check its disk and its archive.",
	}[kept.WaitsFor]

	if kept.LateDays < pruningLateDays {
		d.add("pruning-waits", wire.SeverityNotice, "Pruning waits on "+d.Node, detail, advice)
		return
	}
	text := fmt.Sprintf("Pruning is %d days late on %s", kept.LateDays, d.Node)
	d.add("pruning-late", wire.SeverityWarning, text, detail, advice)
}

// checkArchiveStart reports an archive that lacks the first entries. It may be an empty mount point in which a backup
// has begun. That is easy to undo until the node has pruned against it.
func (d *diagnosis) checkArchiveStart() {
	first := d.Retention.ArchiveFirst
	if first == 0 {
		return
	}

	severity := wire.SeverityWarning
	advice := "If the earlier archive is only unmounted, move this one away, and mount it. If it is lost, do nothing."
	if d.Ledger.First > first {
		severity = wire.SeverityNotice
		advice = "Keep it: it may have the only copy of entries that the node has pruned since. Keep older backups too."
	}

	d.add("archive-partial", severity, fmt.Sprintf("The archive of %s lacks the entries before %d", d.Node, first),
		"The backup in "+d.Retention.Archive+" began at a snapshot, so it cannot prove earlier entries.", advice)
}

// checkSetAside warns of set-aside stores that take much of the disk.
func (d *diagnosis) checkSetAside() {
	for _, aside := range d.SetAside {
		if d.Disk == nil || aside.Bytes < d.Disk.FreeBytes/asideShareOfFree {
			continue
		}

		d.add("set-aside", wire.SeverityNotice, d.Node+" has set aside "+describe.SetAside(aside),
			"That fills its disk. The mirror of a region pauses when all its copies exceed the free space.",
			"Make room, or run "+describe.PurgeCommand(aside)+" on that node.")
	}
}
