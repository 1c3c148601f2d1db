package e2e

import (
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

// TestUpTakesOverLocalMode sets bizra up while a program runs in local mode, and one of its calls waits.
func TestUpTakesOverLocalMode(t *testing.T) {
	t.Parallel()
	u := newUser(t)

	program := u.guard(built(t).bizra, "guard", "--local")
	program.begin("1", "make test", "allow")
	program.finish("1")
	waiting := program.begin("2", "npm publish", "wait")
	u.says(0, "make test", "log")

	chooses := [][2]string{{"Passphrase (", passphrase}, {"again", passphrase}}
	if screen, code := u.terminal(chooses, "up", "--yes", "--approver"); code != 0 {
		t.Fatalf("bizra up ends with %d:\n%s", code, screen)
	}
	u.wantAttended()
	u.must("hook", "flush")

	// The request now has an entry, which is part of its name.
	name := regexp.MustCompile(waiting.Approval + `-\d+`).FindString(u.must("approve"))
	u.signs("approve", name)

	program.begin("2", "npm publish", "allow")
	program.finish("2")
	program.exit(0)

	u.must("hook", "flush")
	if got := recordedResults(t, filepath.Join(u.home, ".bizra")); !slices.Equal(got, []string{"done", "done"}) {
		t.Errorf("the ledger has the results %v, want one from before bizra up and one from after", got)
	}

	withoutOption := u.guard(built(t).bizra, "guard")
	withoutOption.begin("3", "make test", "allow")
	withoutOption.exit(0)
}
