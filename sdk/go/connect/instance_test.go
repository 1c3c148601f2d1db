package connect

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// ErrNotJoined would make a process wait for its parent, which cannot help.
func TestInstanceDir_OpenNamesUnusableFile(t *testing.T) {
	for _, name := range []string{lockJoin, fileAgentKey, fileAgentKey + ".new", fileProfile} {
		dir := &InstanceDir{Path: t.TempDir(), codeID: "id"}
		obstacle := filepath.Join(dir.Path, "agent-id", name)
		check.NoError(t, os.MkdirAll(filepath.Join(obstacle, "child"), dirMode))

		if _, err := dir.Open(t.Context(), true); !strings.Contains(fmt.Sprint(err), obstacle) {
			t.Errorf("with a directory in place of %s: got %v, want an error that names it", name, err)
		}
		check.NoError(t, os.RemoveAll(obstacle))
		_, err := dir.Open(t.Context(), true)
		check.ErrorIs(t, err, ErrNotJoined)
	}
}

func TestNewInstanceDir_RejectsSharedTemporaryDirectory(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	t.Setenv(OutboxEnv, "")
	dir, err := NewInstanceDir(Withhold("code"))
	check.NoError(t, err)

	check.NoError(t, os.Chmod(dir.Path, 0o777))
	if _, err := NewInstanceDir(Withhold("code")); !strings.Contains(fmt.Sprint(err), "writable by other users") {
		t.Errorf("got %v, want an error about the directory's permissions", err)
	}
}

func TestIsPrivateDir_RejectsFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "dir")
	file := filepath.Join(dir, "file")
	check.NoError(t, os.Mkdir(dir, dirMode), os.WriteFile(file, nil, dirMode))

	check.Equal(t, isPrivateDir(dir), true)
	check.Equal(t, isPrivateDir(file), false)
}
