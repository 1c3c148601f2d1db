package describe

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// ModelCommand returns a one-line description of a model call or an audit. It returns "" for other calls.
func ModelCommand(c *wire.Call) string {
	switch {
	case c.Inference != nil:
		return quoteName(c.Inference.Model) + " at " + quoteName(c.Inference.Backend)
	case c.Audit != nil:
		return "audit of " + quoteName(c.Audit.Model) + ": " + quoteName(c.Audit.Verdict)
	}
	return ""
}

// quoteName quotes a name that the sender chose, if it could pass for a command.
func quoteName(claimed string) string {
	return format.Word(format.Truncate(claimed, format.ValueBytesMax))
}

// Usage formats a response's token usage and cost, as in "1200 in, 900 cached, 35 out, $0.0041". The cost is omitted if
// it is unknown or 0.
func Usage(response *wire.ModelResponse) string {
	text := fmt.Sprintf("%d in, %d cached, %d out", response.InputTokens, response.CachedTokens, response.OutputTokens)
	text = strings.Replace(text, ", 0 cached", "", 1)
	if response.Cost != nil && *response.Cost > 0 {
		text += fmt.Sprintf(", $%d.%06d", *response.Cost/1e6, *response.Cost%1e6)
		for range 4 { // cents always remain
			text = strings.TrimSuffix(text, "0")
		}
	}

	if response.Estimated {
		text = "about " + text
	}
	return text
}
