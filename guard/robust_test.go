package guard_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/test/kit/check"
)

func bash(command string) guard.Call {
	return guard.Call{Tool: "Bash", Input: map[string]any{"command": command}, Dir: "/home/ada/shop", Home: "/home/ada"}
}

// commands returns the shell commands of all cases.
func commands(t testing.TB) []string {
	var all []string
	for _, name := range []string{"testdata/cases.jsonl", "testdata/invented.jsonl"} {
		for _, c := range readCases(t, name) {
			if command, ok := c.Event.Input["command"].(string); ok {
				all = append(all, command)
			}
		}
	}
	return all
}

// TestCutAndJoined examines random combinations of pieces of commands.
func TestCutAndJoined(t *testing.T) {
	seed := check.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	all := commands(t)
	g := guard.New(guard.Config{})
	joints := []string{
		"", " ", "\n", ";", "|", "&&", "$(", ")", "`", "\"", "'", "{", "}", "<<E\n", "<(", "${", "[[", "((", " while ",
		" do ", " case ",
	}
	slowest, which := time.Duration(0), ""
	for range 2_000 {
		var b strings.Builder
		for range 1 + random.IntN(6) {
			c := all[random.IntN(len(all))]
			from := random.IntN(len(c) + 1)
			b.WriteString(c[from : from+random.IntN(len(c)-from+1)])
			b.WriteString(joints[random.IntN(len(joints))])
		}

		begin := time.Now()
		if found := g.Examine(bash(b.String())); panicked(found) {
			t.Errorf("panicked for %q", b.String())
		}
		if d := time.Since(begin); d > slowest {
			slowest, which = d, b.String()
		}
	}

	t.Logf("slowest: %v for %q", slowest, which)
	if check.TooSlow(slowest, 5*time.Second) {
		t.Errorf("%v for %q", slowest, which)
	}
}

func BenchmarkExamine(b *testing.B) {
	all := commands(b)
	g := guard.New(guard.Config{})
	for i := 0; b.Loop(); i++ {
		g.Examine(bash(all[i%len(all)]))
	}
}

// numbered repeats a text with a number in it.
func numbered(text string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, text, i)
	}
	return b.String()
}
