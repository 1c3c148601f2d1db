// Package agentcli handles the differences between the agent CLIs: Claude Code, Codex, Gemini CLI, Copilot CLI, Qwen
// Code and OpenCode.
//
// It finds the CLIs of a user, adds bizra-hook to their settings and removes it again. It reads their events as one
// type, [Event], and writes a [Response] in the format of each CLI. Package govern evaluates the tool calls.
// docs/guides/hooks.md says what each CLI does when the hook denies, crashes or hangs, as measured with the real
// programs. For clients that have no hook, it wraps the MCP servers: see [MCPClient].
//
// The paths and variables of each CLI are in package agents. All else in which it differs is in the file with its name.
package agentcli
