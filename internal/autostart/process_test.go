package autostart

import (
	"io/fs"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func TestReady_NotifiesSystemd(t *testing.T) {
	check.E2E(t)
	t.Chdir(t.TempDir()) // an absolute path may be too long for a socket
	t.Setenv(envNotify, "notify")
	check.ErrorIs(t, Ready(), fs.ErrNotExist)

	systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: "notify"})
	check.NoError(t, err)
	defer systemd.Close()
	check.NoError(t, Ready(), systemd.SetDeadline(time.Now().Add(check.Patience)))

	message := make([]byte, 64)
	if n, err := systemd.Read(message); err != nil || string(message[:n]) != "READY=1" {
		t.Errorf("systemd received %q (%v), want READY=1", message[:n], err)
	}
}

func TestLock_ReportsMissingDirectory(t *testing.T) {
	_, err := Lock(filepath.Join(t.TempDir(), "missing", "lock"))
	check.ErrorIs(t, err, fs.ErrNotExist)
}
