package describe

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/sdk/wire"
)

// ModelCommand returns a one-line description of a model call or an audit. It returns "" for other calls.
func ModelCommand(c *wire.Call) string {
	switch {
	case c.Inference != nil:
		return c.Inference.Model + " at " + c.Inference.Backend
	case c.Audit != nil:
		return "audit of " + c.Audit.Model + ": " + c.Audit.Verdict
	}
	return ""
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
