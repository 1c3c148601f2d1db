package describe

import (
	"fmt"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// Urgency says how soon a finding of a node's status needs attention.
func Urgency(severity wire.Severity) string {
	switch severity {
	case wire.SeverityFault:
		return "Now"
	case wire.SeverityWarning:
		return "Today"
	default:
		return "This week"
	}
}

// Advice returns the advice of a finding. If that is a guess, it adds how to find the cause.
func Advice(finding wire.Finding) string {
	if finding.Inconclusive {
		return finding.Advice + " `bizra doctor` says whether the network is the cause."
	}
	return finding.Advice
}

// Disk returns the use of a disk, its growth and where that leads, in one line.
func Disk(disk *wire.DiskStatus) string {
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

// Retention says in one line which entries a node keeps, and why pruning waits.
func Retention(s *wire.Status) string {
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

// SetAside says how much of a region's ledger a node has set aside.
func SetAside(aside wire.SetAside) string {
	return fmt.Sprintf("%s of region %s (%s)",
		format.Count(aside.Stores, "old copy", "old copies"), aside.Region, format.Bytes(aside.Bytes))
}

// PurgeCommand returns the command that deletes what is set aside, for a text that people read.
func PurgeCommand(aside wire.SetAside) string { return "`bizra ledger purge " + aside.Region + "`" }
