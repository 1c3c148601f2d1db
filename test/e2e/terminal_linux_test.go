package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/internal/keyfile"
)

const ctrlC = "\x03"

// openTerminal returns both ends of a new pseudo-terminal. With 0 columns, its size is unknown.
func openTerminal(columns uint16) (master, tty *os.File, err error) {
	master, err = os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NONBLOCK, 0)
	if err != nil { // so that reads have deadlines
		return nil, nil, err
	}

	var number int
	raw, err := master.SyscallConn()
	if err == nil {
		failed := raw.Control(func(fd uintptr) {
			number, err = unix.IoctlGetInt(int(fd), unix.TIOCGPTN)
			err = errors.Join(err, unix.IoctlSetPointerInt(int(fd), unix.TIOCSPTLCK, 0), unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{
				Col: columns,
			}))
		})
		err = errors.Join(err, failed)
	}

	if err == nil {
		tty, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		return nil, nil, errors.Join(err, master.Close())
	}
	return master, tty, nil
}

// terminal runs bizra in a new terminal. It types each answer when its question has appeared.
func (u *user) terminal(answers [][2]string, args ...string) (screen string, code int) {
	u.t.Helper()
	master, tty, err := openTerminal(0)
	if err != nil {
		u.t.Fatal(err)
	}
	defer master.Close()

	ctx, cancel := context.WithTimeout(u.t.Context(), Patience)
	defer cancel()

	c := u.command(ctx, u.program, args...)
	c.Stdin = tty
	c.Stdout = tty
	c.Stderr = tty
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := c.Start(); err != nil {
		u.t.Fatal(err)
	}
	if err := tty.Close(); err != nil {
		u.t.Fatal(err)
	}
	if err := master.SetDeadline(time.Now().Add(Patience)); err != nil {
		u.t.Fatal(err)
	}

	seen := 0 // length of the output when the last answer was typed
	buffer := make([]byte, 4096)
	for {
		n, err := master.Read(buffer)
		screen += string(buffer[:n])
		if len(answers) > 0 && strings.Contains(screen[seen:], answers[0][0]) {
			seen = len(screen)
			answer := answers[0][1]
			if answer != ctrlC {
				answer += "\n"
			}
			if _, err := master.WriteString(answer); err != nil {
				u.t.Fatal(err)
			}
			answers = answers[1:]
		}

		if err != nil { // the last process has closed the terminal
			break
		}
	}

	_ = c.Wait()
	if len(answers) > 0 {
		u.t.Errorf("bizra %s never asked %q; the screen:\n%s", strings.Join(args, " "), answers[0][0], screen)
	}
	return strings.ReplaceAll(screen, "\r\n", "\n"), c.ProcessState.ExitCode()
}

// TestUpAsks answers the questions of `bizra up` like a user.
func TestUpAsks(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	fresh := u.files()
	if screen, code := u.terminal([][2]string{{"[Y/n]", "n"}}, "up"); code != 0 || !strings.Contains(screen, "No changes were made.") {
		t.Errorf("after no: exit %d, the screen:\n%s", code, screen)
	}
	u.sameFiles("after no", fresh)

	// Ctrl-C needs no Enter.
	for _, answers := range [][][2]string{
		{{"[Y/n]", ctrlC}},
		{{"[Y/n]", "y"}, {"memory tools? [y/N]", ""}, {"decide later", ctrlC}},
	} {
		if screen, code := u.terminal(answers, "up"); code != 1 || !strings.Contains(screen, "no changes were made") {
			t.Errorf("after Ctrl-C: exit %d, the screen:\n%s", code, screen)
		}
		u.sameFiles("after Ctrl-C", fresh)
	}

	// The user does not choose a passphrase now, and does so later.
	if screen, code := u.terminal([][2]string{{"[Y/n]", ""}, {"memory tools? [y/N]", ""}, {"decide later", ""}}, "up"); code != 0 || !strings.Contains(screen, "bizra up --approver") {
		t.Fatalf("after yes: exit %d, the screen:\n%s", code, screen)
	}
	if screen, code := u.terminal(nil, "up"); code != 0 || strings.Contains(screen, "Passphrase (") {
		t.Errorf("the second time: exit %d, and it asks again:\n%s", code, screen)
	}
	u.call("c1", "git status")
	u.awaitRecorded(u.client(), 1)
	if screen, code := u.terminal([][2]string{{"Continue?", "n"}}, "up", "--approver"); code != 0 || strings.Contains(screen, "Passphrase (") {
		t.Errorf("a new ledger is not wanted: exit %d, the screen:\n%s", code, screen)
	}
	screen, code := u.terminal([][2]string{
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

// TestUpWrapsMCPServers checks that only an answer or --wrap-mcp changes the settings of a client that has no hook.
func TestUpWrapsMCPServers(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	path := filepath.Join(u.home, ".cursor", "mcp.json")
	const settings = `{"mcpServers": {"db": {"command": "cat"}, /* mine */ "web": {"url": "https://example.test"}}}`
	if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(settings), 0o600)); err != nil {
		t.Fatal(err)
	}

	fresh := u.files()
	u.up()
	if screen, code := u.terminal([][2]string{{"Wrap these servers? [y/N]", ""}}, "up"); code != 0 || u.files()[path] != settings ||
		!strings.Contains(screen, "Cursor: NOT db: run `bizra up --wrap-mcp`") {
		t.Fatalf("after --yes and a refusal: exit %d, %s\nthe settings: %s", code, screen, u.files()[path])
	}
	if screen, code := u.terminal([][2]string{{"Wrap these servers? [y/N]", "y"}}, "up"); code != 0 {
		t.Fatalf("exit %d, %s", code, screen)
	}

	wrapped := u.files()[path]
	if status := u.must("status"); !strings.Contains(status, "Cursor: db;") || !strings.Contains(status, "Cursor: NOT web (uses a URL") {
		t.Errorf("bizra status prints\n%sfor %s", status, wrapped)
	}

	u.must("down", "--yes")
	u.sameFiles("after bizra down", fresh)
	for range 2 {
		u.must("up", "--yes", "--wrap-mcp")
		if u.files()[path] != wrapped {
			t.Errorf("with --wrap-mcp the settings are %s, want %s", u.files()[path], wrapped)
		}
	}
}

// TestUpAddsMemory checks that only an answer or --memory adds the memory server, and that `bizra down` removes it.
func TestUpAddsMemory(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	fresh, path := u.files(), filepath.Join(u.home, ".claude.json")
	u.up()
	if u.files()[path] != "" {
		t.Errorf("--yes has added %s", u.files()[path])
	}

	u.must("down", "--yes")
	if screen, code := u.terminal([][2]string{{"[Y/n]", ""}, {"memory tools? [y/N]", "y"}}, "up"); code != 0 || !strings.Contains(u.files()[path], `"serve"`) {
		t.Errorf("after yes: exit %d, %s\nthe settings: %s", code, screen, u.files()[path])
	}

	u.must("down", "--yes")
	u.sameFiles("after bizra down", fresh)
}
