package ui

import (
	"fmt"

	"github.com/bizra/bizra/internal/format"
)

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
