package kube

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestPod_CreatesNothingWithoutValidInvitation(t *testing.T) {
	pod := &Pod{Secrets: unreadableSecret{name: secretInvitations}, Dir: t.TempDir()}
	check.ErrorIs(t, pod.createDataDir(t.Context()), errUnreadable)
	check.ErrorIs(t, pod.join(t.Context(), "x"), connect.ErrInvalidInvitation)
	if !setup.IsEmptyDir(pod.Dir) {
		t.Error("the volume is not empty")
	}
}

func TestPod_DoesNotReplaceDamagedDataDir(t *testing.T) {
	pod := &Pod{Dir: t.TempDir()}
	check.NoError(t, os.WriteFile(filepath.Join(pod.Dir, datadir.FileNode), []byte("{"), 0o600))
	if err := pod.Prepare(t.Context()); err == nil || !strings.Contains(err.Error(), "damaged") {
		t.Errorf("got %v, want the damage reported", err)
	}
}
