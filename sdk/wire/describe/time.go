package describe

import (
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// noticeable is the smallest difference between two times that is worth a remark.
const noticeable = time.Minute

// OtherTime returns what belongs beside the time of a call, or "": when it was recorded if that was much later or
// earlier, or a claimed time that is not plausible. format formats a time of the call.
func OtherTime(c *wire.Call, format func(string) string) string {
	if c.Claimed != "" {
		return "claims " + format(c.Claimed)
	}
	at, _ := time.Parse(time.RFC3339, c.At) // the index wrote it
	if recorded, err := time.Parse(time.RFC3339, c.RecordedAt); err == nil && recorded.Sub(at).Abs() >= noticeable {
		return "recorded " + format(c.RecordedAt)
	}
	return ""
}

// LogTime returns a log time in RFC 3339 for a person, with a remark if it is in the future. Log time stays ahead for a
// while after wrong clocks were corrected.
func LogTime(text string) string {
	if at, err := time.Parse(time.RFC3339, text); err == nil && time.Until(at) >= noticeable {
		return text + " (log time, " + format.Duration(time.Until(at)) + " ahead of this clock)"
	}
	return text
}
