package agentcli

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// exitCodePattern matches the exit code at the end of a command's output: "Exit Code: 1" from Gemini CLI and Qwen Code,
// and "<shellId: 2 completed with exit code 1>" from Copilot CLI. The last match counts, because the output itself may
// have such a line.
var exitCodePattern = regexp.MustCompile(`(?m)^(?:Exit Code: |<shellId: \w+ completed with exit code )(-?\d+)>?$`)

// These match the text of a command from Gemini CLI or Qwen Code: one that was killed, and one that has exited.
var (
	killedPattern = regexp.MustCompile(`^(<untrusted_context>\n)?Command (was|timed out)|` +
		`\nSignal: (SIG\w+|[1-9]\d*)(\n(Background PIDs|Process Group PGID): .*)*(\n</untrusted_context>)?$`)
	exitedPattern = regexp.MustCompile(`^(<untrusted_context>\n)?Output: `)
)

// readResult reads a tool's result, and what it says about success.
func (e *Event) readResult(m fields) {
	e.Response = m.raw("tool_response", "tool_output", "tool_result")
	if raw := m.raw("error"); raw != nil {
		e.Error = textOf(raw)
	}
	parsed := e.parseStatus()
	e.Failed = e.Name == "PostToolUseFailure" || e.Error != "" || parsed.isFailure()
	e.Interrupted = string(m["is_interrupt"]) == "true" || parsed.isInterruption()

	// Gemini CLI and Qwen Code return as soon as a background command has started.
	e.Uncertain = e.Input.At("is_background").Bool()
	if cli := Lookup(e.CLI); cli != nil && cli.isUncertain != nil {
		e.Uncertain = e.Uncertain || cli.isUncertain(e)
	}
}

// lacksExitCode is [CLI.isUncertain] for a CLI that reports the exit code of every command that has ended.
func lacksExitCode(e *Event) bool { return e.isCommand() && e.parseStatus().exitCode() == nil }

// isUncertainInGemini is [lacksExitCode], except that Gemini CLI omits the exit code 0.
func isUncertainInGemini(e *Event) bool {
	return lacksExitCode(e) && !exitedPattern.MatchString(textOf(e.parseStatus().Content))
}

// isCommand reports whether the event is about the CLI's shell tool.
func (e *Event) isCommand() bool {
	cli := Lookup(e.CLI)
	return cli != nil && strings.EqualFold(e.Tool, cli.Shell.Tool)
}

// textOf returns the text of a JSON string, and any other value as JSON.
func textOf(raw []byte) string {
	var s string
	if json.Unmarshal(raw, &s) == nil {
		return s
	}
	return string(raw)
}

func isObject(raw []byte) bool { return len(raw) > 0 && raw[0] == '{' }

// status has the fields by which a result shows that its tool failed. They differ between CLIs and tools.
type status struct {
	Interrupted bool            `json:"interrupted"`
	IsError     bool            `json:"is_error"`
	IsErrorToo  bool            `json:"isError"`
	Success     *bool           `json:"success"`
	ExitCode    *int            `json:"exit_code"`
	ExitCodeToo *int            `json:"exitCode"`
	Error       json.RawMessage `json:"error"`
	Type        string          `json:"result_type"`         // Copilot CLI
	Text        string          `json:"text_result_for_llm"` // Copilot CLI
	Content     json.RawMessage `json:"llmContent"`          // Gemini CLI and Qwen Code; a string or a list
}

// parseStatus returns the status in the event's result. It is empty if the result has another shape.
func (e *Event) parseStatus() *status {
	parsed := &status{}
	if !isObject(e.Response) || json.Unmarshal(e.Response, parsed) != nil {
		return &status{}
	}

	// The text of another tool may be a file that mentions an exit code.
	if !e.isCommand() {
		parsed.Text = ""
		parsed.Content = nil
	}
	return parsed
}

func (s *status) isFailure() bool {
	hasError := !slices.Contains([]string{"", "null", `""`, "false"}, string(s.Error))
	switch {
	case hasError, s.IsError, s.IsErrorToo:
		return true
	case s.Success != nil && !*s.Success:
		return true
	case s.Type != "" && s.Type != "success":
		return true
	}

	code := s.exitCode()
	return code != nil && *code != 0
}

func (s *status) isInterruption() bool {
	if s.Interrupted || s.Type == "timeout" || killedPattern.MatchString(textOf(s.Content)) {
		return true
	}

	// A shell reports SIGHUP, SIGINT, SIGKILL and SIGTERM like this.
	code := s.exitCode()
	return code != nil && (*code < 0 || slices.Contains([]int{129, 130, 137, 143}, *code))
}

// exitCode returns the exit code of a command, or nil if the result has none.
func (s *status) exitCode() *int {
	matches := exitCodePattern.FindAllStringSubmatch(cmp.Or(s.Text, textOf(s.Content)), -1)
	if len(matches) == 0 {
		return cmp.Or(s.ExitCode, s.ExitCodeToo)
	}

	code, _ := strconv.Atoi(matches[len(matches)-1][1]) // a number that is too large becomes the largest one
	return &code
}
