package agentcli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"

	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
)

// Exit codes of a hook. They are the same for all CLIs.
const (
	ExitDone    = 0
	ExitFailed  = 1                 // the CLI shows standard error to the user and continues
	ExitBlocked = relay.ExitBlocked // the CLI does not run the tool call; the agent reads standard error
)

const reasonBytesMax = 4 << 10 // a reason may quote a long command

// Response is the hook's response to an event.
type Response struct {
	// Verdict is about a tool call. "" leaves it to the CLI's own permissions, which is right for a harmless call.
	// Allow also skips the CLI's own question to the user. If the CLI cannot ask the user ([Event.CanAsk]), Ask becomes
	// Deny.
	Verdict effect.Verdict
	Reason  string // for the agent
	Context string // additional information for the agent; only for SessionBegin, Prompt and AfterTool
	Warning string // for the user
}

// output is a response in JSON. Gemini CLI reads decision and reason from the outer object, the other CLIs from
// Specific.
type output struct {
	Decision effect.Verdict `json:"decision,omitempty"`
	Reason   string         `json:"reason,omitempty"`
	Message  string         `json:"systemMessage,omitempty"`
	Specific *specific      `json:"hookSpecificOutput,omitempty"`
}

type specific struct {
	Event    string         `json:"hookEventName"`
	Decision effect.Verdict `json:"permissionDecision,omitempty"`
	Reason   string         `json:"permissionDecisionReason,omitempty"`
	Context  string         `json:"additionalContext,omitempty"`
}

// Write writes the response in the format of the event's CLI and returns the exit code. If a denial cannot be written,
// the exit code blocks the call.
func (a *Response) Write(e *Event, out, errOut io.Writer) int {
	o := a.toOutput(e)
	text, err := json.Marshal(o)
	if err == nil {
		_, err = fmt.Fprintf(out, "%s\n", text)
	}

	switch {
	case err == nil:
		return ExitDone
	case a.Verdict == effect.Deny || a.Verdict == effect.Ask:
		return Block(errOut, a.Reason)
	default:
		return ExitFailed
	}
}

func (a *Response) toOutput(e *Event) output {
	inner := specific{Event: e.Name, Context: a.Context}
	if e.Kind == BeforeTool && a.Verdict != "" {
		inner.Decision = a.Verdict
		if a.Verdict == effect.Ask && !e.CanAsk() {
			inner.Decision = effect.Deny
		}

		// Codex ignores a denial without a reason.
		inner.Reason = cmp.Or(format.Truncate(a.Reason, reasonBytesMax), "No reason was given.")
	}

	o := output{Message: a.Warning, Specific: &inner}
	if c := Lookup(e.CLI); c != nil && c.adjustResponse != nil {
		c.adjustResponse(&o)
	}
	if inner.Decision == "" && inner.Context == "" {
		o.Specific = nil
	}
	return o
}

// Block denies a tool call by the exit code. This works without a valid event.
func Block(errOut io.Writer, reason string) int {
	// The exit code blocks even if this write fails.
	_, _ = fmt.Fprintf(errOut, "bizra-hook: %s\n", format.Truncate(reason, reasonBytesMax))
	return ExitBlocked
}
