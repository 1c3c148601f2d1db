package agentcli

import "strings"

// readPrompt reads a prompt, unless a model or a program wrote it: for a subagent, a timer or a notification.
func (e *Event) readPrompt(m fields) {
	source, _ := m.text("source")
	if e.Subagent == "" && (source == "" || source == "user" || source == "sdk") {
		prompt, _ := m.text("prompt") // what is no text names no target
		e.Prompt = TypedText(prompt)
	}
}

// TypedText returns what a person wrote in a message with the role "user", or "". Agents also use that role for
// results, summaries and reports of subagents, which may repeat a stranger's text.
//
// It drops everything from the first known mark on, because that text could forge the mark's end.
func TypedText(prompt string) string {
	for _, mark := range []string{
		// Claude Code
		"<system-reminder", "<task-notification", "<teammate-message", "<channel ", "<bash-stdout", "<bash-stderr",
		"<local-command-std", "This session is being continued from a previous", "Perform a web search for the query",
		// Codex
		"<subagent_notification", "<user_shell_command", "Another language model started to solve this problem",
		// Gemini CLI and Qwen Code
		"<state_snapshot",
		// Frameworks
		"<tool_response", "<tool_result", "<function_results", "Here is a summary of the conversation",
	} {
		prompt, _, _ = strings.Cut(prompt, mark)
	}
	return strings.TrimSpace(prompt)
}
