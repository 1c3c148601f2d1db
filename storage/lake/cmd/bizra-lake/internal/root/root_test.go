package root

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDefaultNodes_UsesDefaultOnlyIfUnconfigured(t *testing.T) {
	for name, c := range map[string]struct{ variable, value, file, want string }{
		"nothing":            {want: nodeDefault},
		"a node":             {variable: "BIZRA_NODE", value: "https://eu1", want: "[https://eu1]"},
		"an empty node":      {variable: "BIZRA_NODE", want: "BIZRA_NODE is empty"},
		"an invitation":      {variable: "BIZRA_INVITATION", value: "bz1", want: "cannot use BIZRA_INVITATION"},
		"a named login":      {variable: "BIZRA_CONTEXT", value: "acme/eu", want: "cannot use BIZRA_CONTEXT"},
		"a current login":    {file: "contexts/.current", want: "cannot use your login"},
		"a login, set aside": {variable: "BIZRA_CONTEXT", value: "none", file: "contexts/.current", want: nodeDefault},
		"a stopped service":  {file: "service.lock", want: "/node.sock]"},
	} {
		t.Run(name, func(t *testing.T) {
			home := t.TempDir()
			t.Setenv("BIZRA_HOME", home)
			for _, variable := range []string{"BIZRA_NODE", "BIZRA_INVITATION", "BIZRA_CONTEXT"} {
				t.Setenv(variable, c.value) // also restores the variable after the test
				if variable != c.variable {
					_ = os.Unsetenv(variable) // the name is valid
				}
			}
			if c.file != "" {
				if err := os.MkdirAll(filepath.Join(home, c.file), 0o700); err != nil {
					t.Fatal(err)
				}
			}

			if got := fmt.Sprint(defaultNodes()); !strings.Contains(got, c.want) {
				t.Errorf("got %s, want %q", got, c.want)
			}
		})
	}
}
