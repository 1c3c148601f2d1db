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
