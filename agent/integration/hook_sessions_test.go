package integration_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/test/kit/check"
)

// TestHook_RecordsRealSessions replays the events that Claude Code 2.1.358 and Codex 0.177.4 sent in interactive
// sessions. In them, `./job.sh NAME SECONDS CODE` sleeps and exits with CODE, and `git commit --no-verify` prompts.
func TestHook_RecordsRealSessions(t *testing.T) {
	const subagent = "Agent: allowed, returned"
	const approvedCommit = "git commit: allowed, done, CLI prompt"
	const list = "ls: allowed, done"

	for name, want := range map[string][]string{
		// The main agent stops, or the user enters /clear, while a subagent's approved command runs.
		"claude-background-subagent": {subagent, approvedCommit, list},
		"claude-clear":               {subagent, approvedCommit, list},

		"claude-no":          {"git commit: recorded, refused", list},
		"claude-subagent-no": {subagent, "git commit: recorded, refused", list},
		"claude-esc":         {"./job.sh e1: allowed, not reported", list},
		"claude-rewritten":   {"./job.sh r1ran: allowed, done", approvedCommit},

		// g1 is started in the background, g2 is moved there by its timeout, and g3 by the user.
		"claude-background-command": {
			"./job.sh g1: allowed, returned", "./job.sh g2: allowed, returned", "./job.sh g3: allowed, returned",
			subagent, "./job.sh g4: allowed, done", "ToolSearch: allowed, done", "Monitor: allowed, returned",
		},
		// Claude Code excuses the exit code 1 of some programs. The build succeeds, but prints "command not found".
		"claude-exit-codes": {
			"grep nothing: allowed, returned", "diff Makefile: allowed, returned", "test -f: allowed, returned",
			"find nothing: allowed, returned", "grep nothing: allowed, failed", "./job.sh x1: allowed, failed",
			"make build: allowed, done", "./job.sh x3: allowed, returned", "sleep 8: allowed, returned",
		},

		// Only f0, the first patch and the first order succeed. Codex sends no event after the other tools have failed.
		"codex-failed": {
			"./job.sh f0: allowed, returned", "./job.sh f1: allowed, returned", "git push: allowed, returned",
			"touch ../outside.txt: allowed, returned", "git commit: allowed, returned",
			"apply_patch: allowed, done", "apply_patch: allowed, not reported", "apply_patch: allowed, not reported",
			"apply_patch: held", "mcp__shop__get_order: allowed, done", "mcp__shop__get_order: allowed, not reported",
			"view_image: allowed, not reported",
		},
		// l1 is polled in its own turn, l2 and l3 in the next one, and l4 never.
		"codex-polled": {
			"./job.sh l1: allowed, returned", "./job.sh l2: allowed, returned", "./job.sh l3: allowed, returned",
			"./job.sh l4: allowed, not reported", "ls: allowed, returned",
		},
		"codex-subagent": {
			"collaborationspawn_agent: allowed, returned", "./job.sh s1: allowed, returned", "ls: allowed, returned",
		},
	} {
		t.Run(name, func(t *testing.T) {
			cli, _, _ := strings.Cut(name, "-")
			region := newMemoryRegion(t)
			home := governtest.NewHome(t, region.url)
			region.registerAttended(t, home, agentcli.Lookup(cli).Agent)

			for event := range strings.Lines(loadSession(t, name)) {
				if response := runAttendedHook(t, home, cli, event); strings.Contains(response, "systemMessage") {
					t.Errorf("the hook warned %s, want no warning", response)
				}
			}
			governtest.Flush(t, home)

			check.Equal(t, describeRecords(t, home, region), want)
		})
	}
}

// Codex skips a hook whose position in the list of an event has changed.
func TestHook_WarnsIfCodexSkipsGuard(t *testing.T) {
	home := governtest.NewHome(t, newMemoryRegion(t).url)
	result := governtest.BashAfter("s1", "t1", "git commit --no-verify", `"committed"`)

	response := runAttendedHook(t, home, agentcli.Codex, result)
	if !strings.Contains(response, `"systemMessage":"bizra: this call ran without being checked`) {
		t.Errorf("the hook responded %s, want a warning for the user", response)
	}
}

// loadSession returns the events of a recorded session. It copies the session's transcripts, of which only the
// refusals are kept, to a temporary directory, and points the events at them.
func loadSession(t *testing.T, name string) string {
	t.Helper()
	prefix := filepath.Join("testdata", "sessions", name)
	events := string(check.Must(os.ReadFile(prefix + ".jsonl")))

	dir := t.TempDir()
	transcripts := map[string]string{".transcript.jsonl": "session.jsonl"}
	if subagent := regexp.MustCompile(`"agent_id":"(\w+)"`).FindStringSubmatch(events); subagent != nil {
		transcripts[".subagent.jsonl"] = "session/subagents/agent-" + subagent[1] + ".jsonl"
	}
	for suffix, target := range transcripts {
		lines, _ := os.ReadFile(prefix + suffix) // most sessions have none
		path := filepath.Join(dir, target)
		check.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, lines, 0o600))
	}

	field := fmt.Sprintf(`"transcript_path":%q`, filepath.Join(dir, "session.jsonl"))
	return regexp.MustCompile(`"transcript_path":"[^"]*"`).ReplaceAllLiteralString(events, field)
}

// runAttendedHook passes an event to the hook of a CLI that has a user, and returns the response.
func runAttendedHook(t *testing.T, home *governtest.Home, cli, event string) string {
	t.Helper()

	// On a busy machine, a timeout would look like an outage, in which nobody is prompted.
	home.Outbox().SubmitTimeout = check.Patience
	home.Outbox().AdmissionTimeout = check.Patience

	var response strings.Builder
	hook.Run(t.Context(), hook.Options{
		Dir:      home.Dir,
		Home:     home.Home,
		Governor: home.Governor,
		Caller:   relay.Caller{CLI: cli, Attended: true},
		In:       strings.NewReader(event),
		Out:      &response,
		Err:      &response,
	})
	return response.String()
}

// describeRecords returns a line for each row in the ledger, in the order of the log. It names a command by its first
// two words, and any other call by its tool.
func describeRecords(t *testing.T, home *governtest.Home, region *memoryRegion) (records []string) {
	t.Helper()
	rows := rowsOf(region.proofs(t))

	for _, line := range governtest.LogLines(t, home) {
		name := line.Tool
		if line.Ran != nil {
			line.Command = line.Ran.Command
		}
		if words := strings.Fields(line.Command); line.Tool == "Bash" {
			name = strings.Join(words[:min(len(words), 2)], " ")
		}

		for _, row := range rows {
			if row.LogID != line.ID {
				continue
			}
			text := fmt.Sprintf("%s: %s, %s", name, row.Verdict, describe.ResultOf(&row.Call))
			if row.Approver != "" {
				text += ", " + describe.Approval(&row.Call)
			}
			records = append(records, strings.TrimSuffix(text, ", "))
		}
	}
	return records
}
