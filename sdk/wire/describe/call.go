package describe

import (
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Verdict returns the verdict of a call. It notes if the call is a retry or a repeat, and if this machine's log
// contradicts the ledger about it.
func Verdict(c *wire.Call) string {
	verdict := strings.TrimSuffix(string(c.Verdict)+", "+outcome.DescribeEarlier(c.Retries, c.Repeats), ", ")
	if c.Changed {
		return verdict + ", CHANGED"
	}
	return verdict
}

// Agent returns the short name of a local call's agent. Any other call has its whole agent_id, because several agents
// can have the same short name.
func Agent(c *wire.Call) string {
	if IsLocal(c) && c.Agent != "" {
		return c.Agent
	}
	return c.AgentID
}

// IsLocal reports whether a call comes from this machine's log. The ID of any other call is its entry's index.
func IsLocal(c *wire.Call) bool {
	return c.Entry == nil || strings.TrimPrefix(c.ID, "entry-") != strconv.FormatInt(*c.Entry, 10)
}

// MainEffect describes a call's main effect, or a model call's usage.
func MainEffect(c *wire.Call) string {
	// A sender can call any tool "model", so the usage never takes the place of another effect.
	isOnlyPrompt := c.Main == nil || strings.HasPrefix(string(c.Main.Labels), "model-") && c.Main.What != effect.Money
	if c.Inference != nil && c.Response != nil && c.Rule == "" && c.Established == nil && isOnlyPrompt {
		return quoteName(c.Inference.Tier) + ": " + Usage(c.Response)
	}
	if c.IsEvent() {
		return ""
	}
	if c.Main == nil {
		return "none"
	}

	// The sender may have signed the main effect only to hide another.
	if c.Established != nil {
		return EffectWithLabels(*c.Established) + "; " + EffectWithLabels(*c.Main)
	}
	return EffectWithLabels(*c.Main)
}

// CallTime returns the time of a call, followed by the one that its agent claims, if that differs.
func CallTime(c *wire.Call) string {
	if c.Claimed != "" {
		return ShortTime(c.At) + " (claims " + ShortTime(c.Claimed) + ")"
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

// Command formats the row of a call on one line: its command, or else its tool with its arguments or the reason why
// they are missing. It never uses the agent's description. valueBytesMax is as in [format.Call].
func Command(c *wire.Call, valueBytesMax int) string {
	if c.Command != "" {
		return c.Command
	}

	line := format.Call(c.Tool, c.Arguments, valueBytesMax)
	switch c.ArgumentsState {
	case wire.ArgumentsErased, wire.ArgumentsExpired, wire.ArgumentsPrivate:
		return line + " (arguments " + c.ArgumentsState + ")"
	case wire.ArgumentsUnavailable:
		return line + " (arguments not on this node)"
	default:
		return line
	}
}
