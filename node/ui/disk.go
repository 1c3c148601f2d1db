package ui

import (
	"fmt"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	fullSoon        = 14 * 24 * time.Hour
	pruningLateDays = 2 // as in the alert BizraPruningLate

	// A mirror pauses when it takes more than the free space, together with what is set aside of its region. The
	// warning comes when the latter alone takes this share.
	asideShareOfFree = 4
)

// DiskText returns the use of a disk, its growth and where that leads, in one line.
func DiskText(disk *wire.DiskStatus) string {
	text := format.Bytes(disk.UsedBytes) + " used, " + format.Bytes(disk.FreeBytes) + " free; "
	switch {
	case disk.GrowthBytes == nil:
		return text + "growth is known after ten minutes"
	case *disk.GrowthBytes <= 0:
		return text + "does not grow"
	}

	text += "grows by " + format.Bytes(*disk.GrowthBytes) + " a day"
	if disk.SteadyBytes > 0 {
		text += ", to about " + format.Bytes(disk.SteadyBytes)
	}
	if disk.FullOn != "" {
		text += "; full on " + disk.FullOn
	}
	return text
}

// RetentionText says in one line which entries a node keeps, and why pruning waits.
func RetentionText(s *wire.Status) string {
	text := "all entries"
	if s.Retention.KeepDays > 0 {
		text = format.Count(s.Retention.KeepDays, "day", "days")
	}
	if s.Ledger.First > 0 {
		text += fmt.Sprintf(", from entry %d on", s.Ledger.First)
	}
	if s.Retention.Archive != "" {
		text += "; archive: " + s.Retention.Archive
	}
	if s.Retention.Reason != "" {
		text += "; waiting, because " + s.Retention.Reason
	}
	return text
}

// SetAsideText says how much of a region's ledger a node has set aside.
func SetAsideText(aside wire.SetAside) string {
	return fmt.Sprintf("%s of region %s (%s)",
		format.Count(aside.Stores, "old copy", "old copies"), aside.Region, format.Bytes(aside.Bytes))
}

// PurgeCommand returns the command that deletes what is set aside, for a text that people read.
func PurgeCommand(aside wire.SetAside) string { return "`bizra ledger purge " + aside.Region + "`" }

// setAsideProblems warns of set-aside stores that take much of the disk.
func (s *regionView) setAsideProblems() (list []Problem) {
	for _, aside := range s.SetAside {
		if s.Disk == nil || aside.Bytes < s.Disk.FreeBytes/asideShareOfFree {
			continue
		}

		list = append(list, Problem{
			When:  thisWeek,
			Title: s.Node + " has set aside " + SetAsideText(aside),
			Text:  "That fills its disk. The mirror of a region pauses when all its copies exceed the free space.",
			Do:    "Make room, or run " + PurgeCommand(aside) + " on that node.",
		})
	}
	return list
}

// DiskFigures returns the figures about this node's disk.
func (p *networkPage) DiskFigures() []figure {
	if p.Status == nil || p.Disk == nil {
		return nil
	}

	growth := figure{Name: "Growth", Value: "Not known yet", Note: "after ten minutes"}
	full := figure{Name: "Full on", Value: growth.Value, Note: growth.Note}
	if bytes := p.Disk.GrowthBytes; bytes != nil {
		growth.Value = format.Bytes(*bytes)
		growth.Note = "a day, over up to a week"
		full.Value = "Never"
		full.Note = "at this rate"
	}
	if p.Disk.FullOn != "" {
		full.Value = p.Disk.FullOn
	}
	if p.Disk.SteadyBytes > 0 {
		full.Note = "it needs about " + format.Bytes(p.Disk.SteadyBytes)
	}

	keeps := figure{Name: "Keeps", Value: "All entries", Note: fmt.Sprintf("from entry %d on", p.Ledger.First)}
	if p.Retention.KeepDays > 0 {
		keeps.Value = format.Count(p.Retention.KeepDays, "day", "days")
	}

	used := figure{Name: "Used", Value: format.Bytes(p.Disk.UsedBytes), Note: "by this node’s home"}
	free := figure{Name: "Free", Value: format.Bytes(p.Disk.FreeBytes), Note: "on its file system"}
	return []figure{used, free, growth, full, keeps}
}

// diskProblems returns the gravest problem of this node's disk.
func (s *regionView) diskProblems() []Problem {
	disk := s.Disk
	if disk == nil {
		return nil
	}

	const makeRoom = "Make room, give it a larger disk, or keep fewer days with `--keep`."
	title := "The disk of " + s.Node
	left := "It has " + format.Bytes(disk.FreeBytes) + " left"
	fullOn, err := time.Parse(time.DateOnly, disk.FullOn)

	switch {
	case disk.Low:
		return []Problem{{now, title + " is full", left + " and accepts no records while it leads.", makeRoom}}
	case err == nil && fullOn.Sub(s.at) < fullSoon:
		return []Problem{{thisWeek, title + " will be full on " + disk.FullOn, left + ".", makeRoom}}
	case disk.MinBytes > 0 && disk.FreeBytes < diskLowTimes*disk.MinBytes:
		limit := ". Below " + format.Bytes(disk.MinBytes) + " it accepts no records while it leads."
		return []Problem{{thisWeek, title + " is filling up", left + limit, makeRoom}}
	}
	return nil
}

// horizonProblems returns what clocks that were far ahead have done to the horizon.
func (s *regionView) horizonProblems() []Problem {
	const advice = "Correct the clocks. If they were ahead, adopt a constitution that was never in force, " +
		"for example with another limits.history_days: `bizra constitution apply`, or `bizra federation propose`."

	if until := s.Ledger.RefusesUntil; until != 0 {
		return []Problem{{
			now, "Region " + s.Region + " refuses correct proofs until " + until.Time().Format(time.DateOnly),
			"Its clocks were ahead for so long that it can no longer tell earlier proofs from replays.", advice,
		}}
	}

	if until := s.Ledger.HorizonWaitsUntil; until != 0 && until.Time().After(s.at) {
		return []Problem{{
			thisWeek, "The horizon waits until " + until.Time().Format(time.DateOnly),
			"The region’s clocks were ahead. Until then no session expires, and no node prunes.", advice,
		}}
	}
	return nil
}

// retentionProblems says why the node has entries that it should have deleted.
func (s *regionView) retentionProblems() []Problem {
	kept := s.Retention
	if kept.WaitsFor == "" || kept.WaitsFor == wire.WaitsForHorizon {
		return nil // see horizonProblems
	}

	problem := Problem{
		When:  thisWeek,
		Title: "Pruning waits on " + s.Node,
		Text:  format.Capitalize(kept.Reason) + ". Until then the node keeps its entries, and its disk grows.",
		Do: map[string]string{
			wire.WaitsForSnapshot: "Check that the region gets certificates, and see the node’s log.",
			wire.WaitsForArchive:  "Check that the archive is mounted, and run `bizra ledger backup`.",
			wire.WaitsForExport:   "Repair the receiver of logs, or remove it.",
			wire.WaitsForParent:   "Check that the region anchors in its parent.",
			wire.WaitsForStore:    "See the node’s log, and check its disk and its archive.",
		}[kept.WaitsFor],
	}
	if kept.LateDays >= pruningLateDays {
		problem.When = today
		problem.Title = fmt.Sprintf("Pruning is %d days late on %s", kept.LateDays, s.Node)
	}
	return []Problem{problem}
}
