package settings_test

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/test/kit/check"
)

// TestPolicy_FileWithoutRulesFallsBackToDefault writes a policy that would let every call run.
func TestPolicy_FileWithoutRulesFallsBackToDefault(t *testing.T) {
	h := governtest.NewHome(t)
	if err := os.WriteFile(h.Path(settings.FilePolicy), []byte(`{"region":"x"}`), homefile.FileMode); err != nil {
		t.Fatal(err)
	}
	if s := governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", governtest.DeniedCommand)); s.Decision() != "deny" {
		t.Errorf("%+v, want a denial by the built-in rules", s)
	}
}

// TestPolicy_DefaultIsNotWrittenToRegionFile: the region's policy arrives while a hook writes the built-in one. The region's must win.
func TestPolicy_DefaultIsNotWrittenToRegionFile(t *testing.T) {
	h := governtest.NewHome(t)
	first, err := h.Policy()
	check.NoError(t, err)
	check.Equal(t, first.Region, "")
	if _, err := os.Stat(h.Path(settings.FilePolicy)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a hook wrote the file of the region's policy: %v", err)
	}
}
