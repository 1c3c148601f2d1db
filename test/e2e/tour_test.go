package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A tour runs the commands in a document and compares their output with the document. A README can then not promise
// something that the program does not do.
//
// It uses the fenced Markdown blocks with the info string `console tour`. A line that starts with "$ " is a command.
// Lines that start with "> ", and lines after one that ends with a backslash, continue it. The lines after a command
// are its expected output. In a line, "…" matches any text. Alone on a line, it matches any number of lines. If a
// command has no expected output, it may print anything. Every command must succeed, unless the next one is `echo $?`.
//
//	```console tour
//	$ bizra version
//	bizra … …
//	```
//
// A block `yaml FILE` has the content of a file. The tour writes it when it gets there.
//
// All blocks share one shell, with its variables and working directory. A block `console tour background` contains one
// command that keeps running, as in another terminal. The tour continues when its output starts as expected. At the
// end, the command gets SIGINT and must exit with 0.
//
// Everything in such a block is executed, so write only commands that are safe for a reader.

const (
	infoTour       = "console tour"
	infoBackground = "console tour background"
	infoFile       = "yaml " // and the name of a file
	anyText        = "…"
)

// tourBlock is a fenced block of a tour.
type tourBlock struct {
	Line       int // of the opening fence
	Background bool
	Steps      []tourStep
}

// tourStep is a command with its expected output.
type tourStep struct {
	Line    int // of the command, from 1
	Command string
	Want    []string // lines; empty: anything
}

// errNoTour is returned for a document without commands to run.
var errNoTour = errors.New("the document has no block ```" + infoTour)

// parseTour returns the blocks of a tour.
func parseTour(markdown string) ([]tourBlock, error) {
	var blocks []tourBlock
	lines := strings.Split(markdown, "\n")
	for i := 0; i < len(lines); i++ {
		info, fenced := strings.CutPrefix(lines[i], "```")
		if !fenced {
			continue
		}

		first := i + 1
		for i++; i < len(lines) && lines[i] != "```"; i++ {
			continue
		}

		if i == len(lines) {
			return nil, fmt.Errorf("line %d: the block that begins here does not end", first)
		}

		info = strings.TrimSpace(info)
		if file, ok := strings.CutPrefix(info, infoFile); ok {
			write := fmt.Sprintf("mkdir -p \"$(dirname '%s')\" && cat > '%s' <<'END OF FILE'\n%s\nEND OF FILE",
				file, file, strings.Join(lines[first:i], "\n"))
			blocks = append(blocks, tourBlock{Line: first, Steps: []tourStep{{Line: first, Command: write}}})
			continue
		}

		if info != infoTour && info != infoBackground {
			continue
		}

		b := tourBlock{Line: first, Background: info == infoBackground}
		var err error
		if b.Steps, err = parseSteps(lines[first:i], first+1); err != nil {
			return nil, err
		}
		if len(b.Steps) == 0 || b.Background && len(b.Steps) != 1 {
			return nil, fmt.Errorf("line %d: a block has commands, and one in the background exactly one, not %d",
				first, len(b.Steps))
		}
		blocks = append(blocks, b)
	}

	if len(blocks) == 0 {
		return nil, errNoTour
	}
	return blocks, nil
}

func parseSteps(lines []string, at int) ([]tourStep, error) {
	var steps []tourStep
	goesOn := false
	for i, l := range lines {
		command, isCommand := strings.CutPrefix(l, "$ ")
		more, isMore := strings.CutPrefix(l, "> ")
		switch {
		case isCommand && !goesOn:
			steps = append(steps, tourStep{Line: at + i, Command: command})
			goesOn = strings.HasSuffix(command, `\`)
		case len(steps) == 0:
			return nil, fmt.Errorf("line %d: output before the first command: %q", at+i, l)
		case goesOn, isMore && len(steps[len(steps)-1].Want) == 0:
			if !isMore {
				more = l
			}
			steps[len(steps)-1].Command += "\n" + more
			goesOn = strings.HasSuffix(l, `\`)
		default:
			steps[len(steps)-1].Want = append(steps[len(steps)-1].Want, l)
		}
	}

	return steps, nil
}

// matchOutput returns an error unless the output is as expected.
func matchOutput(want []string, output string) error {
	if len(want) == 0 {
		return nil
	}
	got := strings.Split(strings.TrimRight(output, "\n"), "\n")
	if matchLines(want, got) {
		return nil
	}
	return fmt.Errorf("the document shows\n\t%s\nand the command printed\n\t%s",
		strings.Join(want, "\n\t"), strings.Join(got, "\n\t"))
}

func matchLines(want, got []string) bool {
	if len(want) == 0 {
		return len(got) == 0
	}
	if strings.TrimSpace(want[0]) == anyText {
		for skip := range len(got) + 1 {
			if matchLines(want[1:], got[skip:]) {
				return true
			}
		}
		return false
	}

	return len(got) > 0 && linePattern(want[0]).MatchString(got[0]) && matchLines(want[1:], got[1:])
}

func linePattern(want string) *regexp.Regexp {
	parts := strings.Split(strings.TrimRight(want, " "), anyText)
	for i, p := range parts {
		parts[i] = regexp.QuoteMeta(p)
	}
	return regexp.MustCompile("^" + strings.Join(parts, ".*") + `\s*$`)
}

const tourDocument = `# A tour

` + "```console" + `
$ false # not marked, so not run
` + "```" + `

` + "```console tour" + `
$ mkdir -p inside && cd inside
$ export GREETING="good day"
$ printf 'one\ntwo\nthree\nfour'
one
…
four
$ echo "at $(date)" \
    and \
    more
at … and more
$ cat <<END
> $GREETING
> END
good day
` + "```" + `

` + "```console tour background" + `
$ sh -c 'trap "exit 0" INT; echo ready "$GREETING" in "$(basename "$PWD")"; while :; do sleep 0.05; done'
ready good day in …
` + "```" + `

` + "```yaml rules/own.yaml" + `
name: $GREETING
` + "```" + `

` + "```console tour" + `
$ cat rules/own.yaml
name: $GREETING
$ basename "$PWD"
inside
$ ls nowhere
…nowhere…
$ echo $?
2
$ true
` + "```" + `
`

func TestTourRunner_PassesValidTour(t *testing.T) {
	blocks, err := parseTour(tourDocument)
	if err != nil {
		t.Fatal(err)
	}
	if len(blocks) != 4 || len(blocks[0].Steps) != 5 || !blocks[1].Background || len(blocks[2].Steps) != 1 || len(blocks[3].Steps) != 5 {
		t.Fatalf("parsed %+v", blocks)
	}

	var log strings.Builder
	if err := runTourBlocks(t.Context(), blocks, tourConfig{Dir: t.TempDir(), Log: &log}); err != nil {
		t.Fatalf("a correct tour failed: %v\n%s", err, log.String())
	}
	if !strings.Contains(log.String(), "good day") || strings.Contains(log.String(), "not marked") {
		t.Errorf("the log does not tell what was run:\n%s", log.String())
	}
}

func TestTourRunner_ReportsFailures(t *testing.T) {
	block := func(info string, lines ...string) string {
		return "```" + info + "\n" + strings.Join(lines, "\n") + "\n```\n"
	}
	cases := map[string]struct{ document, err string }{
		"another output":  {block("console tour", "$ echo two", "one"), "the command printed\n\ttwo"},
		"more output":     {block("console tour", "$ printf 'a\\nb\\n'", "a"), "the document shows"},
		"less output":     {block("console tour", "$ true", "a"), "the document shows"},
		"exit code":       {block("console tour", "$ echo why; false", "why"), "exit code 1:\nwhy"},
		"the shell ends":  {block("console tour", "$ exit 3"), "the shell has ended"},
		"background ends": {block("console tour background", "$ echo no", "yes"), "it has ended"},
		"background ends badly": {
			block("console tour background", "$ sh -c 'trap \"exit 7\" INT; echo up; while :; do sleep 0.05; done'", "up"),
			"exit status 7",
		},
		"no block":               {"# Text\n", errNoTour.Error()},
		"no command":             {block("console tour", "output"), "output before the first command"},
		"empty":                  {"```console tour\n```\n", "a block has commands"},
		"two in the background":  {block("console tour background", "$ true", "$ true"), "exactly one, not 2"},
		"a block without an end": {"```console tour\n$ true\n", "does not end"},
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			blocks, err := parseTour(c.document)
			if err == nil {
				err = runTourBlocks(t.Context(), blocks, tourConfig{Dir: t.TempDir()})
			}
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("error %v, want one that says %q", err, c.err)
			}
		})
	}
}

func TestTourRunner_StopsBackgroundCommands(t *testing.T) {
	dir := t.TempDir()
	blocks, err := parseTour("```console tour background\n$ sh -c 'trap \"touch ended; exit 0\" INT; echo up; while :; do sleep 0.05; done'\nup\n```\n" +
		"```console tour\n$ false\n```\n")
	if err != nil {
		t.Fatal(err)
	}
	if err := runTourBlocks(t.Context(), blocks, tourConfig{Dir: dir}); err == nil {
		t.Error("a failing command passed")
	}
	if _, err := os.Stat(filepath.Join(dir, "ended")); errors.Is(err, os.ErrNotExist) {
		t.Error("what ran in the background was not ended")
	}
}
