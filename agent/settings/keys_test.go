package settings

import (
	"io/fs"
	"os"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/test/kit/check"
)

func TestKey_DoesNotReplaceDamagedFile(t *testing.T) {
	home := newUnsignedHome(t)
	check.NoError(t, os.WriteFile(home.KeyPath("bot"), []byte("damaged"), homefile.FileMode))
	_, err := home.Key("bot")
	wantError(t, err, "failed to load the key for bot")
	if text, err := os.ReadFile(home.KeyPath("bot")); string(text) != "damaged" {
		t.Errorf("the file has %d bytes (%v), want it unchanged", len(text), err)
	}
}

func TestAddAgent_ReportsDeletedHome(t *testing.T) {
	home := newUnsignedHome(t)
	check.NoError(t, os.RemoveAll(home.Dir))
	check.ErrorIs(t, home.AddAgent("bot"), fs.ErrNotExist)
}

func TestSwitchKeys_KeepsKeysAfterError(t *testing.T) {
	home := newUnsignedHome(t)
	check.NoError(t, home.AddAgent("bot"))
	blockPath(t, home.Path(DirKeys+"-eu"))

	wantError(t, home.SwitchKeys("us", "../other"), "invalid region name")
	check.ErrorIs(t, home.SwitchKeys("eu", "us"), fs.ErrExist)
	if n := len(home.Keys()); n != 1 {
		t.Errorf("the home has %d keys, want 1", n)
	}
}
