package status

import (
	"fmt"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const (
	// A disk that will be full within these periods is a notice, a warning and a fault.
	fullSoon        = 14 * 24 * time.Hour
	fullSoonWarning = 3 * 24 * time.Hour
	fullSoonFault   = 24 * time.Hour

	pruningLateDays         = 2
	freeFilesLow            = 10_000
	freeFilesFault          = 2_000   // about twice what a leader needs to accept proofs
	readReplicaFreeBytesLow = 2 << 30 // as for a voter with the default limit

	// A mirror pauses when it takes more than the free space, together with what is set aside of its region. The
	// warning comes when the latter alone takes this share.
	asideShareOfFree = 4
)

// checkDisks checks the disks of this node and of each voter that has responded.
func (d *diagnosis) checkDisks() {
	d.checkDisk(d.Node, d.Role, d.Disk)
	for _, v := range d.Voters {
		d.checkDisk(v.Name, wire.RoleVoter, v.Disk)
	}
}

// checkDisk finds the gravest problem of a node's disk, which may be nil.
func (d *diagnosis) checkDisk(node, role string, disk *wire.DiskStatus) {
	if disk == nil {
		return
	}

	const makeRoom = "Free up space, use a larger disk, or shorten the retention period with `--keep`."
	const rejects = "the node accepts only operators’ proofs while it is the leader."
	text := "The disk of " + node
	left := "It has " + format.Bytes(disk.FreeBytes) + " left"

	untilFull := fullSoon
	if fullOn, err := time.Parse(time.DateOnly, disk.FullOn); err == nil {
		untilFull = fullOn.Sub(d.now)
	}
	severity := severityOfFilling(disk, untilFull)
	inodes := fmt.Sprintf("Its number of free inodes is down to %d", disk.FreeFiles)

	switch {
	case disk.Low && disk.FreeFiles < freeFilesLow && disk.FreeBytes >= disk.MinBytes:
		d.add("disk-full", wire.SeverityFault, text+" is full", inodes+", so "+rejects, makeRoom)
	case disk.Low:
		d.add("disk-full", wire.SeverityFault, text+" is full", left+", so "+rejects, makeRoom)
	case untilFull < fullSoon:
		d.add("disk-full-soon", severity, text+" will be full on "+disk.FullOn, left+".", makeRoom)
	case disk.MinBytes > 0 && disk.FreeBytes < disk.WarnBytes():
		limit := ". Below " + format.Bytes(disk.MinBytes) + ", " + rejects
		d.add("disk-low", severity, text+" is filling up", left+limit, makeRoom)
	case role == wire.RoleReadReplica && disk.FreeBytes < readReplicaFreeBytesLow:
		d.add("disk-low", severity, text+" is filling up", left+".", makeRoom)
	case disk.FreeFiles < freeFilesLow:
		d.add("disk-low", severity, text+" is filling up", inodes+".", makeRoom)
	}
}

// severityOfFilling returns how urgent a disk is that is not full yet. The forecast misses a sudden burst and the files
// of other programs, so the distance from the limit counts too.
func severityOfFilling(disk *wire.DiskStatus, untilFull time.Duration) wire.Severity {
	switch {
	case untilFull < fullSoonFault, disk.FreeBytes < disk.MinBytes+disk.MinBytes/4, disk.FreeFiles < freeFilesFault:
		return wire.SeverityFault
	case untilFull < fullSoonWarning, disk.FreeBytes < 2*disk.MinBytes:
		return wire.SeverityWarning
	default:
		return wire.SeverityNotice
	}
}

// checkHorizon finds what clocks that were far ahead have done to the horizon.
func (d *diagnosis) checkHorizon() {
	const advice = "Correct the clocks. If they were ahead, adopt a constitution that has never been active " +
		"(for example, change limits.history_days) with `bizra constitution apply` or `bizra federation propose`."

	if until := d.Ledger.RefusesUntil; until != 0 {
		d.add("proofs-refused", wire.SeverityFault,
			"Region "+d.Region+" will reject valid proofs until "+until.Time().Format(time.DateOnly),
			"Its clocks were ahead for so long that it can no longer distinguish earlier proofs from replays.", advice)
		return
	}

	if until := d.Ledger.HorizonWaitsUntil; until != 0 && until.Time().After(d.now) {
		d.add("horizon-waits", wire.SeverityNotice,
			"The pruning horizon is paused until "+until.Time().Format(time.DateOnly),
			"The region’s clocks were ahead. Until that date, sessions do not expire and nodes do not prune.", advice)
	}
}

// checkRetention says why the node has entries that it should have deleted.
func (d *diagnosis) checkRetention() {
	kept := d.Retention
	if kept.WaitsFor == "" || kept.WaitsFor == wire.WaitsForHorizon {
		return // see checkHorizon
	}

	detail := format.Capitalize(kept.Reason) + ". In the meantime, the node retains its entries and disk usage grows."
	advice := map[string]string{
		wire.WaitsForSnapshot: "Check that the region is receiving certificates, and check the node’s log.",
		wire.WaitsForArchive: "Check that the archive is mounted, and run `bizra ledger backup --out " +
			format.Shell(kept.Archive) + "`.",
		wire.WaitsForExport: "Fix the OTLP log receiver, or remove it from the configuration.",
		wire.WaitsForParent: "Check that the region is anchoring in its parent.",
		wire.WaitsForStore:  "Check the node’s log, disk and archive.",
	}[kept.WaitsFor]

	if kept.LateDays < pruningLateDays {
		d.add("pruning-waits", wire.SeverityNotice, "Pruning is blocked on "+d.Node, detail, advice)
		return
	}
	text := fmt.Sprintf("Pruning is %s overdue on %s", format.Count(kept.LateDays, "day", "days"), d.Node)
	d.add("pruning-late", wire.SeverityWarning, text, detail, advice)
}

// checkArchive reports an archive that is damaged or missing. It may have the only copy of the pruned entries.
func (d *diagnosis) checkArchive() {
	if fault := d.Retention.ArchiveFault; fault != "" {
		d.add("archive-unreadable", wire.SeverityFault, "The archive of "+d.Node+" is damaged or missing",
			"Reads of pruned entries or their attachments fail.", format.Capitalize(fault)+".")
	}
}

// checkArchiveStart reports an archive that lacks the first entries. It may be an empty mount point in which a backup
// has begun. That is easy to undo until the node has pruned against it.
func (d *diagnosis) checkArchiveStart() {
	first := d.Retention.ArchiveFirst
	if first == 0 {
		return
	}

	severity := wire.SeverityWarning
	advice := "If the previous archive is just unmounted, move this one aside and mount it. If it is lost, no " +
		"action is needed."
	if d.Ledger.First > first {
		severity = wire.SeverityNotice
		advice = "Keep this archive and any older backups. It may hold the only copy of entries that the node has " +
			"since pruned."
	}

	d.add("archive-partial", severity, fmt.Sprintf("The archive of %s is missing the entries before %d", d.Node, first),
		"The backup in "+d.Retention.Archive+" started from a snapshot, so it cannot prove earlier entries.", advice)
}

// checkSetAside warns of set-aside stores that take much of the disk.
func (d *diagnosis) checkSetAside() {
	for _, aside := range d.SetAside {
		if d.Disk == nil || aside.Bytes < d.Disk.FreeBytes/asideShareOfFree {
			continue
		}

		d.add("set-aside", wire.SeverityNotice, d.Node+" has set aside "+describe.SetAside(aside),
			"This data is filling its disk. A region’s mirror pauses when its copies together exceed the free space.",
			"Free up space, or run "+describe.PurgeCommand(aside)+" on that node.")
	}
}
