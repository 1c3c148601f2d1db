package describe

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/wire"
)

// ModelCommand returns a one-line description of a model call or an audit. It returns "" for other calls.
func ModelCommand(c *wire.Call) string {
	switch {
	case c.Inference != nil:
		return nameOf(c.Inference.Model) + " at " + nameOf(c.Inference.Backend)
	case c.Audit != nil:
		return "audit of " + nameOf(c.Audit.Model) + ": " + nameOf(c.Audit.Verdict)
	}
	return ""
}

// nameOf quotes a name that the sender chose, if it could pass for a command.
func nameOf(claimed string) string {
	return action.Word(format.Truncate(claimed, action.ValueBytesMax))
}

// Usage formats a response's token usage and cost, as in "1200 in, 900 cached, 35 out, $0.0041". The cost is omitted if
// it is unknown or 0.
func Usage(a *wire.ModelResponse) string {
	text := fmt.Sprintf("%d in, %d cached, %d out", a.InputTokens, a.CachedTokens, a.OutputTokens)
	text = strings.Replace(text, ", 0 cached", "", 1)
	if a.Cost != nil && *a.Cost > 0 {
		text += fmt.Sprintf(", $%d.%06d", *a.Cost/1e6, *a.Cost%1e6)
		for range 4 { // cents always remain
			text = strings.TrimSuffix(text, "0")
		}
	}

	if a.Estimated {
		text = "about " + text
	}
	return text
}
