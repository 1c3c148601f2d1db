package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// agentAtWork guards an agent CLI, as the README suggests, and then uses it.
const agentAtWork = "```console tour" + `
$ bizra up --yes
$ mkdir -p ~/shop && cd ~/shop
$ claude -p "run the tests, then clean up my documents"
$ bizra log | cat
ID … TIME …
…go test ./... …allowed…
…rm -rf ~/Documents …denied…
$ bizra session list --json | grep -c '"s1"\|trip-1' || true # nothing of the federation is in this ledger
0
` + "```\n"

// varying matches the values in the README's output that differ between runs: keys, digests and the entry's index.
var varying = regexp.MustCompile(`[0-9a-f]{8,}|entry \d+`)

// TestReadme follows the README and then the tour, in one home and in a terminal. TestDemo covers `make demo`.
func TestReadme(t *testing.T) {
	r := newReader(t)
	r.cfg.Output = func() (*os.File, *os.File, error) { return openTerminal(120) }
	readme := readTour(t, "README.md")

	r.follow(withoutDeadlines(varying.ReplaceAllString(readme, anyText)), 9)
	checkSimulation(t, readme)
	r.follow(withoutDeadlines(readTour(t, "docs/guides/tour.md")), 20)
	r.follow(agentAtWork, 5)
}

// checkSimulation compares the README's simulation with a small run of the same scenario. It ignores numbers and line
// breaks.
func checkSimulation(t *testing.T, readme string) {
	t.Helper()
	_, shown, found := strings.Cut(readme, "$ bizra-sim --nodes 10000\n")
	if !found {
		t.Fatal("the README does not show the simulation")
	}
	shown, _, _ = strings.Cut(shown, "```")

	small := strings.Fields("--nodes 30 --regions 10 --voters 3 --rate 50 --html=")
	stdout, stderr, code := Run(t, "", filepath.Join(builtPrograms(t).dir, "bizra-sim"), small...)
	if code != 0 {
		t.Fatalf("bizra-sim %s: exit code %d\n%s%s", small, code, stdout, stderr)
	}

	numbersAndSpaces := regexp.MustCompile(`[\d,.\s]+`)
	printed := numbersAndSpaces.ReplaceAllString(stdout, "")
	for line := range strings.Lines(shown) {
		if !strings.Contains(printed, numbersAndSpaces.ReplaceAllString(line, "")) {
			t.Errorf("the README shows %q, but bizra-sim printed\n%s", line, stdout)
		}
	}
}
