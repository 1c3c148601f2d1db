package describe

import (
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// Outcome returns the decision about a call, and what else stopped it.
func Outcome(c *wire.Call) string {
	text := DecisionOf(c)
	switch {
	case onlyClaimsNotRun(c):
		text += ", reported not run"
	case c.Result == wire.ResultFailed, c.Result == wire.ResultRefused:
		text += ", " + c.Result
	case c.Result == wire.ResultBlocked:
		text += ", not run"
	}

	if c.Changed {
		text += ", CHANGED"
	}
	return text
}

// onlyClaimsNotRun reports whether a call in the ledger was free to run, and only its sender says that it did not.
// Whoever has an agent's key can sign that after a payment. A call with a directory is from this machine's own log.
func onlyClaimsNotRun(c *wire.Call) bool {
	return wire.IsNotRun(c.Result) && c.MayHaveRun() && c.Entry != nil && c.Dir == ""
}

// MainEffect says what a call mainly does, or what a model call used.
func MainEffect(c *wire.Call) string {
	if c.Inference != nil && c.Response != nil && c.Rule == "" {
		return c.Inference.Tier + ": " + Usage(c.Response)
	}
	if c.Main == nil {
		return "none"
	}
	return Does(*c.Main)
}

// CallTime returns when a call ran, and its other time if that differs.
func CallTime(c *wire.Call) string {
	if other := OtherTime(c, ShortTime); other != "" {
		return ShortTime(c.At) + " (" + other + ")"
	}
	return ShortTime(c.At)
}

// ShortTime omits the date if it is today, and the year if it is this one.
func ShortTime(text string) string {
	at := LocalTime(text)
	if at.Format(time.DateOnly) == time.Now().Format(time.DateOnly) {
		return at.Format(time.TimeOnly)
	}
	if at.Year() != time.Now().Year() {
		return at.Format("2006-01-02 15:04")
	}
	return at.Format("Jan _2 15:04")
}

// LocalTime parses the time of a call. If it is not valid, the result is the zero time.
func LocalTime(text string) time.Time {
	at, _ := time.Parse(time.RFC3339, text)
	return at.Local()
}
