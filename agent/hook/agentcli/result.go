package agentcli

import (
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
)

// exitCode matches the exit code at the end of a command's output: "Exit Code: 1" from Gemini CLI and Qwen Code, and
// "<shellId: 2 completed with exit code 1>" from Copilot CLI. The last match counts, because the output itself may have
// such a line.
var exitCode = regexp.MustCompile(`(?m)^(?:Exit Code: |<shellId: \w+ completed with exit code )(-?\d+)>?$`)

// readResult reads a tool's result, and whether the tool failed.
func (e *Event) readResult(m fields) {
	e.Response = m.raw("tool_response", "tool_output", "tool_result")
	if raw := m.raw("error"); raw != nil {
		e.Error = textOf(raw)
	}
	e.Failed = e.Name == "PostToolUseFailure" || e.Error != "" || responseFailed(e.Response)
}

// textOf returns the text of a JSON string, and any other value as JSON.
func textOf(raw []byte) string {
	var s string
	if json.Unmarshal(raw, &s) == nil {
		return s
	}
	return string(raw)
}

// responseFailed reports whether a result shows that the tool failed. This differs between CLIs and tools.
func responseFailed(response []byte) bool {
	var result struct {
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

	if len(response) == 0 || response[0] != '{' || json.Unmarshal(response, &result) != nil {
		return false
	}

	nonZero := func(code *int) bool { return code != nil && *code != 0 }
	hasError := !slices.Contains([]string{"", "null", `""`, "false"}, string(result.Error))
	switch {
	case hasError, result.Interrupted, result.IsError, result.IsErrorToo,
		result.Success != nil && !*result.Success,
		result.Type != "" && result.Type != "success",
		nonZero(result.ExitCode), nonZero(result.ExitCodeToo):
		return true
	}
	return exitedNonZero(result.Text) || exitedNonZero(textOf(result.Content))
}

func exitedNonZero(text string) bool {
	all := exitCode.FindAllStringSubmatch(text, -1)
	if len(all) == 0 {
		return false
	}
	code, err := strconv.Atoi(all[len(all)-1][1])
	return err != nil || code != 0
}
