package settings

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// newSignedHome returns a home whose approver has signed the defaults.
func newSignedHome(t *testing.T) *Home {
	t.Helper()
	t.Setenv("HOME", t.TempDir())
	home, err := Open(t.TempDir())
	check.NoError(t, err)
	check.NoError(t, homefile.WriteDurably(home.ApproverPath(), []byte("encrypted")), home.Reload())
	check.NoError(t, home.Sign(fsmtest.Key("approver"), nil))
	return home
}

func policyOf(t *testing.T, home *Home) *Policy {
	t.Helper()
	check.NoError(t, home.Reload())
	policy, err := home.Policy()
	check.NoError(t, err)
	return policy
}

// wantError checks that the text of err contains want.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil {
		t.Errorf("got no error, want one with %q", want)
	} else if !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want one with %q", err, want)
	}
}

// newUnsignedHome returns a home without an approver.
func newUnsignedHome(t *testing.T) *Home {
	t.Helper()
	t.Setenv("HOME", t.TempDir())
	home, err := Open(t.TempDir())
	check.NoError(t, err)
	return home
}

// blockPath replaces a file with a directory that is not empty, so that it cannot be read, replaced or removed.
func blockPath(t *testing.T, path string) {
	t.Helper()
	check.NoError(t, os.RemoveAll(path), os.MkdirAll(filepath.Join(path, "child"), homefile.DirMode))
}
