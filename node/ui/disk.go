package ui

import (
	"fmt"

	"github.com/bizra/bizra/internal/format"
)

// DiskFigures returns the metrics about this node's disk.
func (p *networkPage) DiskFigures() []metric {
	if p.Status == nil || p.Disk == nil {
		return nil
	}

	growth := metric{Name: "Growth", Value: "Unknown", Note: "available after 10 minutes"}
	full := metric{Name: "Full on", Value: growth.Value, Note: growth.Note}
	if bytes := p.Disk.GrowthBytes; bytes != nil {
		growth.Value = format.Bytes(*bytes)
		growth.Note = "per day, averaged over up to a week"
		full.Value = "Never"
		full.Note = "at this rate"
	}
	if p.Disk.FullOn != "" {
		full.Value = p.Disk.FullOn
	}
	if p.Disk.SteadyBytes > 0 {
		full.Note = "requires about " + format.Bytes(p.Disk.SteadyBytes)
	}

	keeps := metric{Name: "Retention", Value: "All entries", Note: fmt.Sprintf("from entry %d onward", p.Ledger.First)}
	if p.Retention.KeepDays > 0 {
		keeps.Value = format.Count(p.Retention.KeepDays, "day", "days")
	}

	used := metric{Name: "Used", Value: format.Bytes(p.Disk.UsedBytes), Note: "by the data directory"}
	free := metric{Name: "Free", Value: format.Bytes(p.Disk.FreeBytes), Note: "on its file system"}
	return []metric{used, free, growth, full, keeps}
}
