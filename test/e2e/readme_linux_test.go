package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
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

// varying matches the values in the README's output that differ between runs: keys, digests, times, entry indexes
// and the cosigning regions.
var varying = regexp.MustCompile(`[0-9a-f]{8,}(-\d+)?|cli-\w+|[-\d]+ [:\d]+ UTC|entry \d+|b and c`)

// asReader returns a part of the README with what it tells its reader in words: wait for the federation, and approve
// the printed ID. It also checks the exit codes, and why the policy denies a call.
func asReader(readme string) string {
	readme = regexp.MustCompile(`(?m)^\$ (bizra dev.*)$`).ReplaceAllString(readme, `$$ env USER=ada $1
…
A federation of 4 regions is up…`)

	readme = strings.ReplaceAll(readme, "900    entry 5\n…\n", "900    entry 5\n…\n$ echo $?\n3\n")
	readme = regexp.MustCompile(`(?m)^\$ bizra approve .+$`).ReplaceAllLiteralString(readme,
		`$ bizra approve $(bizra approve | grep -o '^[0-9a-f]*-[0-9]*')`)

	readme = regexp.MustCompile(`c7    entry \d+\n…\n`).ReplaceAllString(readme, `${0}…daily-limit…
…
$$ echo $$?
3
`)
	return withoutDeadlines(varying.ReplaceAllString(readme, anyText))
}

// verification returns the README's offline commands as a tour of their own, to run after the cluster has stopped.
func verification(readme string) string {
	_, commands, _ := strings.Cut(readme, "```console\n")
	commands, _, _ = strings.Cut(commands, "```")
	return "```console tour\n" + varying.ReplaceAllString(commands, anyText) + "$ echo $?\n3\n```\n"
}

// TestReadme follows the README and then the tour, in one home and in a terminal. TestDemo covers `make demo`.
func TestReadme(t *testing.T) {
	r := newReader(t)
	r.cfg.Output = func() (*os.File, *os.File, error) { return openTerminal(130) }
	readme := readTour(t, "README.md")

	if words := len(strings.Fields(readme)); words >= 1100 {
		t.Errorf("the README has %d words, want fewer than 1,100", words)
	}
	checkCodeWidth(t, readme)

	// The reader stops the federation before applying a policy.
	refund, policy, _ := strings.Cut(readme, "## Enforce a policy")
	r.follow(asReader(refund), 8)
	r.follow(verification(readme), 3)
	r.follow(asReader(policy), 4)
	checkSimulation(t, readme)
	r.follow(withoutDeadlines(readTour(t, "docs/cluster/tour.md")), 20)
	r.follow(agentAtWork, 5)
}

// checkCodeWidth checks that no code block is clipped on a repository's page on GitHub.
func checkCodeWidth(t *testing.T, readme string) {
	t.Helper()
	const columnsMax = 90

	inCode := false
	for line := range strings.Lines(readme) {
		if strings.HasPrefix(line, "```") {
			inCode = !inCode
		}
		if inCode && utf8.RuneCountInString(strings.TrimSuffix(line, "\n")) > columnsMax {
			t.Errorf("the README's line %q exceeds %d columns", line, columnsMax)
		}
	}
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
		if line != anyText+"\n" && !strings.Contains(printed, numbersAndSpaces.ReplaceAllString(line, "")) {
			t.Errorf("the README shows %q, but bizra-sim printed\n%s", line, stdout)
		}
	}
}
