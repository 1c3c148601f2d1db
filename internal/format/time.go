package format

import (
	"fmt"
	"strconv"
	"strings"
	"time"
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

	return time.Time{}, fmt.Errorf("invalid time %.40q: use a value such as today, 2h, 3d, "+
		"2026-12-01 or 2026-12-01T14:00", text)
}

// CheckPeriod returns an error if a period has both ends, and no time is in it.
func CheckPeriod(since, until time.Time) error {
	if since.IsZero() || until.IsZero() || since.Before(until) {
		return nil
	}
	return fmt.Errorf("the period is empty: it begins at %s, and ends before %s",
		since.Format(time.RFC3339), until.Format(time.RFC3339))
}

// ParseDuration is [time.ParseDuration], but also reads whole days, such as 7d.
func ParseDuration(text string) (time.Duration, error) {
	if days, found := strings.CutSuffix(text, "d"); found {
		n, err := strconv.ParseUint(days, 10, 16)
		return time.Duration(n) * 24 * time.Hour, err
	}
	return time.ParseDuration(text)
}

// Duration formats a duration with one unit: "0.2 s", "4 min", "3 days".
func Duration(d time.Duration) string {
	days := int(d.Hours() / 24)
	switch {
	case d < 10*time.Second:
		return strings.TrimSuffix(fmt.Sprintf("%.1f", d.Seconds()), ".0") + " s"
	case d < 2*time.Minute:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f min", d.Minutes())
	case days < 2:
		return fmt.Sprintf("%.0f h", d.Hours())
	}

	return fmt.Sprintf("%d days", days)
}
