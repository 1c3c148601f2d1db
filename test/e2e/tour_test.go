package e2e

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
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
