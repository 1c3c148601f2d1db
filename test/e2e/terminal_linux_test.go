package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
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

// runInTerminal runs bizra in a new terminal. It types each answer when its question has appeared.
func (u *user) runInTerminal(answers [][2]string, args ...string) (screen string, code int) {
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
