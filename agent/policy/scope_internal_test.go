package policy

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestCoversPath_ExcludesFileOfAnotherProject(t *testing.T) {
	root := check.Must(filepath.EvalSymlinks(t.TempDir()))
	t.Setenv("HOME", root)
	check.NoError(t, os.MkdirAll(root+"/shop/.git", 0o700), os.MkdirAll(root+"/other/.git", 0o700))

	scope := &Scope{Project: root + "/shop"}
	check.Equal(t, scope.coversPath(root+"/shop/a.txt", false), true)
	check.Equal(t, scope.coversPath(root+"/other/a.txt", false), false)
}
