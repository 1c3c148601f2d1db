package guard_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/internal/lexicon"
)

func bashCall(command string) guard.Call {
	return guard.Call{Tool: "Bash", Input: map[string]any{"command": command}, Dir: "/home/ada/shop", Home: "/home/ada"}
}

func callWith(tool, argument string, value any) guard.Call {
	return guard.Call{Tool: tool, Input: map[string]any{argument: value}, Dir: "/home/ada/shop", Home: "/home/ada"}
}

// parseCall returns the call for a command, or for the name of a tool and its arguments, in a project.
func parseCall(t *testing.T, dir, text string) guard.Call {
	t.Helper()
	call := bashCall(text)
	if tool, arguments, found := strings.Cut(text, ` {"`); found && !strings.Contains(tool, " ") {
		call.Tool = tool
		call.Input = nil
		if err := json.Unmarshal([]byte(`{"`+arguments), &call.Input); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
	}

	call.Dir = dir
	call.Project = dir
	return call
}

// repeatNumbered repeats a text with a number in it.
func repeatNumbered(text string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, text, i)
	}
	return b.String()
}

const absentProject = "/home/ada/shop"

// defaultConstitution is parsed once, because that costs more than examining most calls. Do not modify the result.
var defaultConstitution = sync.OnceValues(constitution.Default)

// defaultRulesAndGuard returns the rules of the default constitution and a guard with its labels.
func defaultRulesAndGuard(t testing.TB) ([]effect.Rule, *guard.Guard) {
	t.Helper()
	c, err := defaultConstitution()
	if err != nil {
		t.Fatal(err)
	}
	return c.Rules, guard.New(guard.Config{Labels: withoutUndeclared(c.Labels)})
}

// withoutUndeclared leaves out the label that would hold every unknown tool, and so hide what the guard finds in a call.
func withoutUndeclared(labels map[string][]string) map[string][]string {
	labels = maps.Clone(labels)
	delete(labels, string(effect.Undeclared))
	return labels
}

func defaultGuardAndRules(t *testing.T) (*guard.Guard, []effect.Rule) {
	t.Helper()
	c, err := defaultConstitution()
	if err != nil {
		t.Fatal(err)
	}
	return guard.New(guard.Config{Labels: withoutUndeclared(c.Labels)}), c.Rules
}

// newDecider returns a function that applies the default constitution to a command.
func newDecider(t *testing.T) func(command string) effect.Verdict {
	t.Helper()
	rules, g := defaultRulesAndGuard(t)
	return func(command string) effect.Verdict {
		return effect.Decide(rules, effect.Call{Effects: guard.Effects(g.Examine(bashCall(command)))}).Verdict
	}
}

// verdictOn returns the verdict of the default rules about a call whose files are read.
func verdictOn(t *testing.T, call guard.Call) (verdict effect.Verdict, found []guard.Finding) {
	t.Helper()
	_, rules := defaultGuardAndRules(t)
	synctest.Test(t, func(*testing.T) {
		labels := map[string][]string{"production": lexicon.List("production")}
		found = guard.New(guard.Config{Labels: labels, ReadFiles: true}).Examine(call)
	})
	return effect.Decide(rules, effect.Call{Effects: guard.Effects(found)}).Verdict, found
}

// expectVerdicts checks lines with a verdict and a call. The verdict "guess" is a question about a guess.
func expectVerdicts(t *testing.T, dir, lines string) {
	t.Helper()
	for line := range strings.Lines(strings.TrimSpace(lines)) {
		want, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		verdict, found := verdictOn(t, parseCall(t, dir, strings.ReplaceAll(text, "´", "`")))

		got := string(verdict)
		if want == "guess" && verdict == effect.Ask && slices.ContainsFunc(found, guard.Finding.IsGuess) {
			got = want
		}
		if got != want {
			t.Errorf("%s: %s, want %s: %v", text, got, want, found)
		}
	}
}

// hasPanicFinding reports whether the guard panicked while it examined the call.
func hasPanicFinding(found []guard.Finding) bool {
	return slices.ContainsFunc(found, func(f guard.Finding) bool {
		return f.Part == "a part that the guard failed to analyze"
	})
}

// newRepository makes a directory with a commit and returns its path.
func newRepository(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		writeFile(t, filepath.Join(dir, name), text)
	}
	runGit(t, dir, "init", "-q")
	commitAll(t, dir)
	return dir
}

// gitCommand returns a git command that ignores the user's configuration, ignore file and GIT_ variables.
func gitCommand(t *testing.T, dir string, args ...string) *exec.Cmd {
	command := exec.CommandContext(t.Context(), "git", args...)
	command.Dir = dir
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1", "GIT_ATTR_NOSYSTEM=1"}
	return command
}

func runGit(t *testing.T, dir string, args ...string) {
	t.Helper()
	if out, err := gitCommand(t, dir, args...).CombinedOutput(); err != nil {
		t.Fatalf("git %v: %v\n%s", args, err, out)
	}
}

func commitAll(t *testing.T, dir string) {
	t.Helper()
	runGit(t, dir, "add", "-A")
	runGit(t, dir, "-c", "user.name=a", "-c", "user.email=a@b", "commit", "-qm", "a")
}

func writeFile(t *testing.T, name, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
