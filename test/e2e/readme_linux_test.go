package e2e

import (
	"os"
	"strings"
	"testing"
)

// agentAtWork is what the README means by "use your agent as before".
const agentAtWork = "```console tour" + `
$ mkdir -p ~/shop && cd ~/shop
$ claude -p "run the tests, then clean up my documents"
$ bizra log | cat
ID … TIME …
…go test ./... …allowed…
…rm -rf ~/Documents …denied…
$ bizra session list --json | grep -c '"s1"\|trip-1' || true # nothing of the federation is in this ledger
0
` + "```\n"

// TestReadme follows the README and then the tour, in one home and in a terminal. Two commands differ: the simulation
// is small, and nobody answers questions. TestDemo covers `make demo`.
func TestReadme(t *testing.T) {
	r := newReader(t)
	r.cfg.Output = func() (*os.File, *os.File, error) { return openTerminal(120) }
	readme := readTour(t, "README.md")
	for command, instead := range map[string]string{
		"$ bizra-sim --nodes 10000\n": "$ bizra-sim --nodes 20\n",
		"$ bizra up\n":                "$ bizra up --yes\n",
	} {
		if !strings.Contains(readme, command) {
			t.Fatalf("the README lacks the command %s", command)
		}
		readme = strings.Replace(readme, command, instead, 1)
	}

	r.follow(withoutDeadlines(readme), 13)
	r.follow(withoutDeadlines(readTour(t, "docs/guides/tour.md")), 20)
	r.follow(agentAtWork, 4)
}
