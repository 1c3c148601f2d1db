package cli

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/test/kit/check"
)

// typist replies when a question appears.
type typist struct {
	keyboard *os.File
	reply    string
}

func (t typist) Write(question []byte) (int, error) {
	_, err := t.keyboard.WriteString(t.reply + "\n")
	return len(question), err
}

func TestAgree_IgnoresTypeahead(t *testing.T) {
	check.E2E(t)

	for ahead, reply := range map[string]string{"y": "n", "n": "y"} {
		keyboard, tty := openTerminal(t)
		_, err := keyboard.WriteString(ahead + "\n")
		check.NoError(t, err)
		awaitInput(t, tty)

		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		cmd.SetIn(tty)
		cmd.SetErr(typist{keyboard, reply})

		agreed, err := Agree(cmd, false, "Accept?", errors.New("no terminal"))
		if err != nil || agreed != (reply == "y") {
			t.Errorf("with %q typed ahead, the answer %q gives %t (%v)", ahead, reply, agreed, err)
		}
	}
}

func openTerminal(t *testing.T) (keyboard, tty *os.File) {
	t.Helper()
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	check.NoError(t, err)
	t.Cleanup(func() { _ = keyboard.Close() })

	check.NoError(t, unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	check.NoError(t, err)

	tty, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	check.NoError(t, err)
	t.Cleanup(func() { _ = tty.Close() })
	return keyboard, tty
}

// awaitInput waits until a line has reached the terminal, without reading it.
func awaitInput(t *testing.T, tty *os.File) {
	t.Helper()
	hasInput := func() bool {
		pending, err := unix.IoctlGetInt(int(tty.Fd()), unix.TIOCINQ)
		return err == nil && pending > 0
	}
	if !check.Within(check.Patience, hasInput) {
		t.Fatal("the typed line does not reach the terminal")
	}
}
