// Package agentcli handles the differences between the agent CLIs: Claude Code, Codex, Gemini CLI, Copilot CLI, Qwen
// Code and OpenCode.
//
// It detects the user's CLIs and adds bizra-hook to their settings or removes it. It parses their events into a common
// type, [Event], and writes a [Response] in the format of each CLI. Package govern evaluates the tool calls.
// docs/agents/hooks.md describes what each CLI does when the hook denies, crashes or hangs, as measured with the real
// programs. For clients without hook support, it wraps the MCP servers: see [MCPClient].
//
// Package agents defines each CLI's paths and variables. All other CLI-specific code is in the file named after the
// CLI.
package agentcli
