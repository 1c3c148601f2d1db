package describe

import (
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// Outcome returns the decision for a call, along with anything else that stopped it.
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

// MainEffect describes a call's main effect, or a model call's usage.
func MainEffect(c *wire.Call) string {
	if c.Inference != nil && c.Response != nil && c.Rule == "" {
		return c.Inference.Tier + ": " + Usage(c.Response)
	}
	if c.Main == nil {
		return "none"
	}
	return Does(*c.Main)
}

// CallTime returns the time a call ran, followed by its [OtherTime], if any.
func CallTime(c *wire.Call) string {
	if other := OtherTime(c, ShortTime); other != "" {
		return ShortTime(c.At) + " (" + other + ")"
	}
	return ShortTime(c.At)
}

// ShortTime formats a time, omitting the date if it is today and the year if it is the current year.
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

// LocalTime parses a call's timestamp. It returns the zero time if text is invalid.
func LocalTime(text string) time.Time {
	at, _ := time.Parse(time.RFC3339, text)
	return at.Local()
}
