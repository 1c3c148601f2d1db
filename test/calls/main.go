// Command calls prints varied tool calls of a coding agent, as input for the benchmarks' option --calls. The shell
// commands come from the guard's test cases, and the file contents from this repository. The default rules allow all
// calls. Run it in the repository's root directory.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/workload"
)

const (
	callsDrawn   = 5000
	textBytesMax = 6000
)

type object = map[string]any

// shellEvent is a hook event in the guard's test cases.
type shellEvent struct {
	Tool  string `json:"tool_name"`
	Input object `json:"tool_input"`
	Dir   string `json:"cwd"`
}

type generator struct {
	*rand.Rand
	paths    []string
	lines    map[string][]string // by path
	commands []shellEvent
	used     int // commands
}

func main() {
	if err := run(os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(out io.Writer) error {
	g := &generator{Rand: rand.New(rand.NewPCG(1, 1)), lines: map[string][]string{}} //nolint:gosec // guards no secret
	if err := errors.Join(g.readSources(), g.readCommands()); err != nil {
		return err
	}

	isAllowed := newFilter()
	for range callsDrawn {
		line, err := json.Marshal(g.drawCall())
		if err == nil && isAllowed(line) {
			_, err = fmt.Fprintf(out, "%s\n", line)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (g *generator) readSources() error {
	listed, err := exec.Command("git", "ls-files", "*.go", "*.py", "*.ts", "*.md", ":!guard").Output() //nolint:noctx // short
	if err != nil {
		return fmt.Errorf("list the repository's files: %w", err)
	}

	g.paths = strings.Fields(string(listed))
	for _, name := range g.paths {
		text, err := os.ReadFile(name) //nolint:gosec // a file of this repository
		if err != nil {
			return err
		}
		g.lines[name] = strings.SplitAfter(string(text), "\n")
	}
	return nil
}

// readCommands reads each allowed shell command once, in random order.
func (g *generator) readCommands() error {
	seen := map[string]bool{}
	for _, name := range []string{"corpus", "cases", "invented", "reports", "kinds"} {
		text, err := os.ReadFile("guard/testdata/" + name + ".jsonl") //nolint:gosec // a file of this repository
		if err != nil {
			return err
		}

		for line := range bytes.Lines(text) {
			var test struct {
				Expect string
				Event  shellEvent
			}
			if json.Unmarshal(line, &test) != nil {
				continue // some cases are malformed on purpose
			}

			command := fmt.Sprint(test.Event.Input["command"])
			inHome := strings.HasPrefix(test.Event.Dir, "/home/")
			if test.Expect == "allow" && test.Event.Tool == "Bash" && inHome && !seen[command] {
				seen[command] = true
				g.commands = append(g.commands, test.Event)
			}
		}
	}

	g.Shuffle(len(g.commands), func(i, j int) { g.commands[i], g.commands[j] = g.commands[j], g.commands[i] })
	return nil
}

// drawCall returns 38% Bash, 29% Read, 17% Edit, 10% Grep and Glob, and 6% Write.
func (g *generator) drawCall() object {
	project := fmt.Sprintf("/home/user%d/project%d", g.IntN(200), g.IntN(5))
	name := g.paths[g.IntN(len(g.paths))]
	file := project + "/" + name

	switch share := g.IntN(100); {
	case share < 38:
		event := g.commands[g.used%len(g.commands)]
		g.used++
		return newCall("Bash", project, moveInput(event, project))
	case share < 48:
		return newCall("Read", project, object{"file_path": file, "offset": g.IntN(300), "limit": 80})
	case share < 67:
		return newCall("Read", project, object{"file_path": file})
	case share < 84:
		old := g.drawLines(name, g.drawLogNormal(1.6, 0.8))
		changed := old + g.drawLines(name, 1+g.IntN(7))
		return newCall("Edit", project, object{"file_path": file, "old_string": old, "new_string": changed})
	case share < 92:
		words := append(strings.Fields(g.drawLines(name, 20)), "x")
		return newCall("Grep", project, object{"pattern": words[g.IntN(len(words))], "path": path.Dir(file)})
	case share < 94:
		return newCall("Glob", project, object{"pattern": "**/" + path.Base(name), "path": project})
	default:
		content := g.drawLines(name, g.drawLogNormal(3.8, 0.7))
		return newCall("Write", project, object{"file_path": file, "content": content})
	}
}

func newCall(tool, project string, input any) object {
	return object{"tool": tool, "input": input, "directories": directoriesOf(project).Fields()}
}

func directoriesOf(project string) client.Directories {
	user, _, _ := strings.Cut(strings.TrimPrefix(project, "/home/"), "/")
	return client.Directories{Dir: project, Project: project, Home: "/home/" + user}
}

// moveInput moves a command into a project, as the benchmarks do, so that the filter sees what they will send.
func moveInput(event shellEvent, project string) json.RawMessage {
	input, _ := pci.FromGo(event.Input) // it was decoded from JSON
	directories, _ := pci.FromGo(directoriesOf(event.Dir).Fields())
	return json.RawMessage(workload.Call{Input: input, Directories: directories}.MovedTo(directoriesOf(project)))
}

func (g *generator) drawLogNormal(mu, sigma float64) int {
	return 1 + int(math.Exp(mu+sigma*g.NormFloat64()))
}

// drawLines returns consecutive lines of a file.
func (g *generator) drawLines(name string, count int) string {
	lines := g.lines[name]
	from := g.IntN(max(1, len(lines)-count))
	text := strings.Join(lines[from:min(from+count, len(lines))], "")
	return strings.ToValidUTF8(text[:min(len(text), textBytesMax)], "")
}

// newFilter returns a function that reports whether the default rules allow a call without conditions.
func newFilter() func(line []byte) bool {
	policy := fsmtest.New(1, 1, fsmtest.DefaultRules).Document.Constitution.Policy(nil)
	engine := leaderanalysis.NewEngine()

	return func(line []byte) bool {
		call, err := pci.Parse(line, pci.Limits{})
		if err != nil || secret.Contains(string(line)) {
			return false
		}

		analysis := engine.Analyze(policy, call, nil, time.Now().UnixMicro(), nil)
		if analysis == nil || analysis.Gap != "" {
			return false
		}

		decision := effect.Decide(policy.Rules, effect.Call{Tool: call.At("tool").String(), Effects: analysis.Effects})
		conditions := len(decision.Counted) + len(decision.AuditRules) + len(decision.Asking)
		return decision.Verdict == effect.Allow && conditions == 0
	}
}
