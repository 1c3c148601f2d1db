package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
)

// buildPrograms builds the programs and returns the path of bizra-hook.
func buildPrograms(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	program.Build(t, dir, "bizra-hook", "bizra-guard")
	return filepath.Join(dir, "bizra-hook")
}

func preToolUseEvent(call, command string) string {
	return fmt.Sprintf(`{"session_id":"s1","transcript_path":"/t.jsonl","cwd":"/p","permission_mode":"default","hook_event_name":"PreToolUse","tool_name":"Bash","tool_input":{"command":%q,"description":"a call"},"tool_use_id":%q}`,
		command, call)
}

// runHook runs the program on an event and returns the CPU time that it took.
func runHook(t testing.TB, program, event string, args ...string) (out, errOut string, code int, cpu time.Duration) {
	t.Helper()
	c := exec.Command(program, args...)
	c.Stdin = strings.NewReader(event)
	var o, e bytes.Buffer
	c.Stdout, c.Stderr = &o, &e
	if err := c.Run(); c.ProcessState == nil {
		t.Fatal(err)
	}
	return o.String(), e.String(), c.ProcessState.ExitCode(), c.ProcessState.UserTime() + c.ProcessState.SystemTime()
}

// serveHooks serves the hooks of a home in this process, as the service does.
func serveHooks(t testing.TB, home string) {
	t.Helper()
	h, err := homedir.Open(home)
	if err != nil {
		t.Fatal(err)
	}

	l, err := net.Listen("unix", filepath.Join(home, relay.FileSocket))
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		hook.Serve(ctx, h, govern.New(h), l)
	}()
	t.Cleanup(func() {
		stop()
		<-ended
	})
}

// useNoNode replaces the default node of a home by an address where nobody listens. Other tests run a node at the
// default address.
func useNoNode(t testing.TB, home string) {
	t.Helper()
	path := filepath.Join(home, settings.FileConfig)
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, bytes.Replace(text, []byte(":8420"), []byte(":1"), 1), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestHook_DecidesWithAndWithoutService runs the program as an agent CLI does: without a home, then without a service,
// then with one.
func TestHook_DecidesWithAndWithoutService(t *testing.T) {
	check.E2E(t)

	program, home := buildPrograms(t), filepath.Join(t.TempDir(), "home")

	// decide returns the decision about a call. A service that does not take it within a second counts as absent.
	// Without bizra-guard the call is then blocked, so the test waits for a call that the service takes.
	served := false
	decide := func(event string, args ...string) (out string) {
		var errOut string
		var code int
		check.Eventually(t, check.Patience, "the service takes a call", func() bool {
			out, errOut, code, _ = runHook(t, program, event, args...)
			return !served || !strings.Contains(errOut, "bizra-guard")
		})
		if code != agentcli.ExitDone {
			t.Errorf("exit code %d: %s%s", code, out, errOut)
		}
		return out
	}

	harmless := func(when string) {
		if out := decide(preToolUseEvent("t1", "ls"), "--data-dir", home); out != "{}\n" {
			t.Errorf("%s, a harmless call: %s", when, out)
		}
	}

	harmless("without a home")
	useNoNode(t, home)
	harmless("without a service")
	t.Setenv("BIZRA_HOME", home)
	harmful := func(when string) {
		if out := decide(preToolUseEvent("t2", "rm -rf /"), "--cli", "claude"); !strings.Contains(out, `"permissionDecision":"deny"`) {
			t.Errorf("%s, a harmful call: %s", when, out)
		}
	}

	harmful("without a service")
	long := strings.Repeat("# a comment\n", relay.EventBytesMax/10)
	if out, errOut, code, _ := runHook(t, program, preToolUseEvent("t3", long+"rm -rf /")); code != agentcli.ExitDone || !strings.Contains(out, `"deny"`) {
		t.Errorf("a long harmful call: %d %s%s", code, out, errOut)
	}

	for name, args := range map[string][]string{"an unknown flag": {"--hom", "x"}, "an argument": {"x"}} {
		if out, errOut, code, _ := runHook(t, program, preToolUseEvent("t4", "ls"), args...); code != agentcli.ExitBlocked || errOut == "" {
			t.Errorf("%s: %d %s%s, want the call blocked", name, code, out, errOut)
		}
	}

	if err := os.Remove(filepath.Join(filepath.Dir(program), "bizra-guard")); err != nil {
		t.Fatal(err)
	}
	if out, errOut, code, _ := runHook(t, program, preToolUseEvent("t5", "ls")); code != agentcli.ExitBlocked || !strings.Contains(errOut, "reinstall bizra") {
		t.Errorf("without bizra-guard: %d %s%s, want the call blocked, and what to do", code, out, errOut)
	}

	serveHooks(t, home) // bizra-guard is not needed then
	served = true
	harmless("with a service")
	harmful("with a service")
}

// BenchmarkPreToolUse measures the time that an agent CLI waits for a decision: a whole process, with a service and
// without. The CPU time is that of the process and its children, without the service.
func BenchmarkPreToolUse(b *testing.B) {
	program := buildPrograms(b)
	for _, service := range []bool{true, false} {
		name := "alone"
		if service {
			name = "service"
		}
		b.Run(name, func(b *testing.B) {
			home := filepath.Join(b.TempDir(), "home")
			b.Setenv("BIZRA_HOME", home)
			event := func() string { return preToolUseEvent(rand.Text(), "go test ./... && git status") } // a repeat would not be recorded
			if service {
				serveHooks(b, home)
			}

			for range 20 {
				runHook(b, program, event())
			}

			took := make([]time.Duration, 0, b.N)
			var cpu time.Duration
			for b.Loop() {
				began := time.Now()
				out, errOut, code, used := runHook(b, program, event())
				took, cpu = append(took, time.Since(began)), cpu+used
				if code != agentcli.ExitDone || out != "{}\n" {
					b.Fatalf("%d %s%s", code, out, errOut)
				}
			}

			slices.Sort(took)
			millis := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1e3 }
			b.ReportMetric(millis(cpu)/float64(len(took)), "cpu-ms")
			b.ReportMetric(millis(took[len(took)/2]), "p50-ms")
			b.ReportMetric(millis(took[len(took)*99/100]), "p99-ms")
		})
	}
}
