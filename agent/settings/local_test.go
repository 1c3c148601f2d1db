package settings

import (
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/test/kit/check"
)

func TestIsLocal_IgnoresConfigOfHomeThatWasSetUp(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	dir := t.TempDir()
	check.NoError(t, MakeLocal(dir))
	home, err := Open(dir)
	check.NoError(t, err)
	check.Equal(t, home.IsLocal(), true)

	withRegion := Settings{Dir: dir, Config: Config{Local: true, Nodes: []string{"http://eu"}}}
	check.Equal(t, withRegion.IsLocal(), false)

	check.NoError(t, homefile.WriteDurably(home.Path(FileServiceLock), nil))
	check.Equal(t, home.IsLocal(), false)
}
