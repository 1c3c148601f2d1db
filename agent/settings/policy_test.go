package settings_test

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/settings"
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
	if p, err := h.Policy(); err != nil || p.Region != "" {
		t.Fatalf("the first policy is of region %q, %v", p.Region, err)
	}
	if _, err := os.Stat(h.Path(settings.FilePolicy)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a hook wrote the file of the region's policy: %v", err)
	}
}
