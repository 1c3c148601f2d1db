package describe

import (
	"time"

	"github.com/bizra/bizra/internal/format"
)

// noticeableSkew is the smallest difference between two times that is worth a remark.
const noticeableSkew = time.Minute

// LogTime formats an RFC 3339 log time for display, adding a note if it is in the future. Log time can remain ahead for
// a while after incorrect clocks are fixed.
func LogTime(text string) string {
	if at, err := time.Parse(time.RFC3339, text); err == nil && time.Until(at) >= noticeableSkew {
		return text + " (log time, " + format.Duration(time.Until(at)) + " ahead of this clock)"
	}
	return text
}
