package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/internal/keyfile"
)

// TestUp_TakesOverLocalMode sets bizra up while a program runs in local mode, and one of its calls waits.
func TestUp_TakesOverLocalMode(t *testing.T) {
	t.Parallel()
	u := newUser(t)

	program := u.startGuard(builtPrograms(t).bizra, "guard", "--local")
	program.begin("1", "make test", "allow")
	program.finish("1")
	waiting := program.begin("2", "npm publish", "wait")
	u.expectOutput(0, "make test", "log")

	chooses := [][2]string{{"Passphrase (", passphrase}, {"again", passphrase}}
	if screen, code := u.runInTerminal(chooses, "up", "--yes", "--approver"); code != 0 {
		t.Fatalf("bizra up ends with %d:\n%s", code, screen)
	}
	u.wantAttended()
	u.mustRun("hook", "flush")

	// The request now has an entry, which is part of its name.
	name := regexp.MustCompile(waiting.Approval + `-\d+`).FindString(u.mustRun("approve"))
	u.runWithPassphrase("approve", name)

	program.begin("2", "npm publish", "allow")
	program.finish("2")
	program.exit(0)

	u.mustRun("hook", "flush")
	if got := recordedResults(t, filepath.Join(u.home, ".bizra")); !slices.Equal(got, []string{"done", "done"}) {
		t.Errorf("the ledger has the results %v, want one from before bizra up and one from after", got)
	}

	withoutOption := u.startGuard(builtPrograms(t).bizra, "guard")
	withoutOption.begin("3", "make test", "allow")
	withoutOption.exit(0)
}

// TestUp_PromptsInTerminal answers the questions of `bizra up` like a user.
func TestUp_PromptsInTerminal(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	fresh := u.readFiles()
	if screen, code := u.runInTerminal([][2]string{{"[Y/n]", "n"}}, "up"); code != 0 || !strings.Contains(screen, "No changes were made.") {
		t.Errorf("after no: exit %d, the screen:\n%s", code, screen)
	}
	u.expectFiles("after no", fresh)

	// Ctrl-C needs no Enter.
	for _, answers := range [][][2]string{
		{{"[Y/n]", ctrlC}},
		{{"[Y/n]", "y"}, {"memory tools? [y/N]", ""}, {"decide later", ctrlC}},
	} {
		if screen, code := u.runInTerminal(answers, "up"); code != 1 || !strings.Contains(screen, "no changes were made") {
			t.Errorf("after Ctrl-C: exit %d, the screen:\n%s", code, screen)
		}
		u.expectFiles("after Ctrl-C", fresh)
	}

	// The user does not choose a passphrase now, and does so later.
	if screen, code := u.runInTerminal([][2]string{{"[Y/n]", ""}, {"memory tools? [y/N]", ""}, {"decide later", ""}}, "up"); code != 0 || !strings.Contains(screen, "bizra up --approver") {
		t.Fatalf("after yes: exit %d, the screen:\n%s", code, screen)
	}
	if screen, code := u.runInTerminal(nil, "up"); code != 0 || strings.Contains(screen, "Passphrase (") {
		t.Errorf("the second time: exit %d, and it asks again:\n%s", code, screen)
	}
	u.call("c1", "git status")
	u.awaitRecorded(u.client(), 1)
	if screen, code := u.runInTerminal([][2]string{{"Continue?", "n"}}, "up", "--approver"); code != 0 || strings.Contains(screen, "Passphrase (") {
		t.Errorf("a new ledger is not wanted: exit %d, the screen:\n%s", code, screen)
	}
	screen, code := u.runInTerminal([][2]string{
		{"Continue?", ""},
		{"decide later", "short"},
		{"decide later", passphrase},
		{"again", "other words"},
		{"decide later", passphrase},
		{"again", passphrase},
	}, "up", "--approver")
	if code != 0 || !strings.Contains(screen, "Started a new ledger") || strings.Contains(screen, passphrase) {
		t.Fatalf("--approver: exit %d, the screen:\n%s", code, screen)
	}
	public, err := keyfile.PublicKey(filepath.Join(u.home, ".bizra", "approver.key"))
	if err != nil {
		t.Fatal(err)
	}
	document, err := u.client().Federation(t.Context())
	if err != nil || !strings.Contains(string(document.Document), fmt.Sprintf(`"operators":["%x"]`, public)) {
		t.Errorf("the operator of the new ledger is not the approver %x (%v): %s", public, err, document.Document)
	}
	u.call("c2", "git log")
	u.awaitRecorded(u.client(), 1)
	if old, err := filepath.Glob(filepath.Join(u.home, ".bizra", "region-until-*", "state")); err != nil || len(old) != 1 {
		t.Errorf("the old ledger is in %v (%v), want one folder", old, err)
	}
}

// TestUp_WrapsMCPServers checks that only an answer or --wrap-mcp changes the settings of a client that has no hook.
func TestUp_WrapsMCPServers(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	path := filepath.Join(u.home, ".cursor", "mcp.json")
	const settings = `{"mcpServers": {"db": {"command": "cat"}, /* mine */ "web": {"url": "https://example.test"}}}`
	if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(settings), 0o600)); err != nil {
		t.Fatal(err)
	}

	fresh := u.readFiles()
	u.up()
	if screen, code := u.runInTerminal([][2]string{{"Wrap these servers? [y/N]", ""}}, "up"); code != 0 || u.readFiles()[path] != settings ||
		!strings.Contains(screen, "Cursor: NOT db: run `bizra up --wrap-mcp`") {
		t.Fatalf("after --yes and a refusal: exit %d, %s\nthe settings: %s", code, screen, u.readFiles()[path])
	}
	if screen, code := u.runInTerminal([][2]string{{"Wrap these servers? [y/N]", "y"}}, "up"); code != 0 {
		t.Fatalf("exit %d, %s", code, screen)
	}

	wrapped := u.readFiles()[path]
	if status := u.mustRun("status"); !strings.Contains(status, "Cursor: db;") || !strings.Contains(status, "Cursor: NOT web (uses a URL") {
		t.Errorf("bizra status prints\n%sfor %s", status, wrapped)
	}

	u.mustRun("down", "--yes")
	u.expectFiles("after bizra down", fresh)
	for range 2 {
		u.mustRun("up", "--yes", "--wrap-mcp")
		if u.readFiles()[path] != wrapped {
			t.Errorf("with --wrap-mcp the settings are %s, want %s", u.readFiles()[path], wrapped)
		}
	}
}

// TestUp_AddsMemoryServer checks that only an answer or --memory adds the memory server, and that `bizra down` removes
// it.
func TestUp_AddsMemoryServer(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	fresh, path := u.readFiles(), filepath.Join(u.home, ".claude.json")
	u.up()
	if u.readFiles()[path] != "" {
		t.Errorf("--yes has added %s", u.readFiles()[path])
	}

	u.mustRun("down", "--yes")
	if screen, code := u.runInTerminal([][2]string{{"[Y/n]", ""}, {"memory tools? [y/N]", "y"}}, "up"); code != 0 || !strings.Contains(u.readFiles()[path], `"serve"`) {
		t.Errorf("after yes: exit %d, %s\nthe settings: %s", code, screen, u.readFiles()[path])
	}

	u.mustRun("down", "--yes")
	u.expectFiles("after bizra down", fresh)
}
