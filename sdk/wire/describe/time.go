package describe

import (
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// noticeable is the smallest difference between two times that is worth a remark.
const noticeable = time.Minute

// OtherTime returns a note to display next to a call's time: the recorded time if it differs significantly, or the
// reported time if it is implausible. Otherwise it returns "". Times are formatted with format.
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

// LogTime formats an RFC 3339 log time for display, adding a note if it is in the future. Log time can remain ahead for
// a while after incorrect clocks are fixed.
func LogTime(text string) string {
	if at, err := time.Parse(time.RFC3339, text); err == nil && time.Until(at) >= noticeable {
		return text + " (log time, " + format.Duration(time.Until(at)) + " ahead of this clock)"
	}
	return text
}
