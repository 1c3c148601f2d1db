package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestCheckUser_RejectsRootInOtherUsersDataDir(t *testing.T) {
	for _, c := range []struct {
		uid     int
		owner   uint32
		refused bool
	}{{0, 0, false}, {1000, 1000, false}, {0, 54321, true}} {
		err := checkUser(c.uid, c.owner, "eu-1")
		if errors.Is(err, ErrWrongOwner) != c.refused || c.refused && !strings.Contains(err.Error(), "sudo -u #54321") {
			t.Errorf("user %d and a home of user %d: %v", c.uid, c.owner, err)
		}
	}
}

func TestWithAdvice(t *testing.T) {
	for _, c := range []struct {
		err  error
		says string // "": nothing is added
	}{
		{&fs.PathError{Op: "write", Path: "eu-1/state/000004.log", Err: syscall.ENOSPC}, "free up space"},
		{&fs.PathError{Op: "write", Path: "eu-1/raft/raft.db", Err: syscall.EDQUOT}, "quota"},
		{&fs.PathError{Op: "open", Path: "eu-1/lock", Err: syscall.EROFS}, "kernel log"},
		{&fs.PathError{Op: "read", Path: "eu-1/node.json", Err: syscall.EIO}, "bizra invite voter --replace"},
		{&fs.PathError{Op: "open", Path: "eu-1/node.key", Err: syscall.EACCES}, "chown -R USER eu-1"},
		{&fs.PathError{Op: "open", Path: "eu-10/node.key", Err: syscall.EACCES}, ""},
		{os.NewSyscallError("bind", syscall.EACCES), ""},
	} {
		err := fmt.Errorf("start: %w", c.err)
		got := WithAdvice("./eu-1", err)
		if !errors.Is(got, c.err) || (got.Error() == err.Error()) != (c.says == "") || !strings.Contains(strings.ReplaceAll(got.Error(), "./eu-1", "eu-1"), c.says) {
			t.Errorf("%v becomes %q, which should say %q", err, got, c.says)
		}
	}
}
