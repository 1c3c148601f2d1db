package words

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// ParseTime parses "today", "yesterday", a duration before now such as 2h or 3d, or a local date or time.
func ParseTime(text string, now time.Time) (time.Time, error) {
	midnight := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, now.Location())
	switch text {
	case "today":
		return midnight, nil
	case "yesterday":
		return midnight.AddDate(0, 0, -1), nil
	}
	if d, err := ParseDuration(text); err == nil && d >= 0 {
		return now.Add(-d), nil
	}
	for _, form := range []string{time.DateOnly, "2006-01-02T15:04", "2006-01-02 15:04", time.RFC3339} {
		if at, err := time.ParseInLocation(form, text, now.Location()); err == nil {
			return at, nil
		}
	}
	return time.Time{}, fmt.Errorf("%.40q is no time: write today, 2h, 3d, 2026-12-01 or 2026-12-01T14:00", text)
}

// ParseDuration is [time.ParseDuration], but also reads whole days, such as 7d.
func ParseDuration(text string) (time.Duration, error) {
	if days, found := strings.CutSuffix(text, "d"); found {
		n, err := strconv.ParseUint(days, 10, 16)
		return time.Duration(n) * 24 * time.Hour, err
	}
	return time.ParseDuration(text)
}

// noticeable is the smallest difference between two times that is worth a remark.
const noticeable = time.Minute

// OtherTime returns what belongs beside the time of a call, or "": when it was recorded if that was much later or earlier,
// or a claimed time that is not plausible. format formats a time of the call.
func OtherTime(c *wire.Call, format func(string) string) string {
	if c.Claimed != "" {
		return "claims " + format(c.Claimed)
	}
	at, _ := time.Parse(time.RFC3339, c.At) // the index wrote it
	if recorded, err := time.Parse(time.RFC3339, c.Recorded); err == nil && recorded.Sub(at).Abs() >= noticeable {
		return "recorded " + format(c.Recorded)
	}
	return ""
}

// LogTime returns a log time in RFC 3339 for a person, with a remark if it is in the future. Log time stays ahead for a while after
// wrong clocks were corrected.
func LogTime(text string) string {
	if at, err := time.Parse(time.RFC3339, text); err == nil && time.Until(at) >= noticeable {
		return text + " (log time, " + Duration(time.Until(at)) + " ahead of this clock)"
	}
	return text
}
