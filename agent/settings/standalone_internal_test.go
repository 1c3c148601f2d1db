package settings

import (
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestOpenStandalone_AlwaysEnforces(t *testing.T) {
	home, err := OpenStandalone(t.TempDir(), Standalone{Region: "a", Document: bootstrapRegion().federation.Document})
	check.NoError(t, err)
	check.NoError(t, home.Configure(func(c *Config) { c.Mode = Observe }))
	if home.Config.Mode != Enforce {
		t.Errorf("after an edit of its configuration, the mode is %s, want %s", home.Config.Mode, Enforce)
	}
}
