package homefile

import (
	"io/fs"
	"syscall"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestListen_ReportsUnusablePath(t *testing.T) {
	dir := t.TempDir()
	for path, want := range map[string]error{dir: syscall.EISDIR, dir + "/missing/fifo": fs.ErrNotExist} {
		_, err := Listen(path, nil)
		check.ErrorIs(t, err, want)
	}
}
