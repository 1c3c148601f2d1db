package terminal

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/bizra/bizra/internal/format"
)

func longestLine(text string) (longest int) {
	for line := range strings.Lines(text) {
		longest = max(longest, utf8.RuneCountInString(strings.TrimSuffix(line, "\n")))
	}
	return longest
}

func TestLayout(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"prose": {
			"One two three four five six seven eight nine.\n", "One two three four five six\nseven eight nine.\n",
		},
		"labels": {
			"rule\tone two three four five six seven\nmessage\tok\n",
			"rule     one two three four\n         five six seven\nmessage  ok\n",
		},
		"backquotes": {
			"If it is wrong, run `bizra hook mode` again\n", "If it is wrong, run\n`bizra hook mode` again\n",
		},
		"a command": {
			"Start it:  " + format.Command("bizra node --data-dir eu-1") + "\n", "Start it:  bizra node --data-dir eu-1\n",
		},
		"a table": {
			"NAME\tPUBLIC KEY\tTYPE\nada\t0123456789abcdef01234567\tPAT\nbob\t-\tSAT\n",
			"NAME  TYPE\nada   PAT\n  public key  0123456789abcdef01234567\nbob   SAT\n",
		},
	} {
		if got := Layout(c.text, 30); got != c.want {
			t.Errorf("%s:\n%swant\n%s", name, got, c.want)
		}
		if piped := Layout(c.text, 0); strings.Count(piped, "\n") != strings.Count(c.text, "\n") {
			t.Errorf("%s: a pipe gets other lines:\n%s", name, piped)
		}
	}
}

func TestLayout_NeverSplitsCommand(t *testing.T) {
	const command = "bizra check 'a  b' bz1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq"
	for width := range 100 {
		for _, got := range []string{
			Layout("Run this on your own machine:\n\n  "+format.Command(command)+"\n", width),
			Layout("verify\t"+format.Command(command)+"\nlog\tchecked\n", width),
			Fold("bizra: not found (run `"+command+"` for details), or try `bizra status`", width),
			Fold("`"+command+"` lists them", width),
			WrapHelp("Then run \""+command+"\" to list them.\n", width),
		} {
			if !strings.Contains(got, command) {
				t.Errorf("in %d columns, the command is not whole:\n%s", width, got)
			}
		}
	}
}
