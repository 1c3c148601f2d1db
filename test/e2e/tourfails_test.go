package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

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

func TestTour(t *testing.T) {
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

func TestTourFails(t *testing.T) {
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

func TestNothingIsLeftBehind(t *testing.T) {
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
