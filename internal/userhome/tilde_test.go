package userhome_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestExpandTilde(t *testing.T) {
	t.Setenv("HOME", "/home/ann")
	for path, want := range map[string]string{
		"~":      "/home/ann",
		"~/shop": "/home/ann/shop",
		"~bob":   "~bob",
		"a/~/b":  "a/~/b",
	} {
		if got := userhome.ExpandTilde(path); got != want {
			t.Errorf("ExpandTilde(%q) = %q, want %q", path, got, want)
		}
	}
}

// useDirectories enters a new directory with the given paths, whose subdirectory "home" is the user's home. A path that
// ends in a slash is a directory.
func useDirectories(t *testing.T, paths ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	t.Chdir(dir)
	t.Setenv("HOME", filepath.Join(dir, "home"))

	for _, path := range paths {
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		if err == nil && !strings.HasSuffix(path, "/") {
			err = os.WriteFile(path, []byte("data"), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestResolvePath_KeepsDataInDirectoryNamedTilde(t *testing.T) {
	for name, tt := range map[string]struct {
		paths []string
		want  string
	}{
		"nothing exists":        {nil, "$HOME/x"},
		"another path under ~":  {[]string{"~/other/key"}, "$HOME/x"},
		"a directory under ~":   {[]string{"~/x/key"}, "./~/x"},
		"a file under ~":        {[]string{"~/x"}, "./~/x"},
		"an empty one at home":  {[]string{"~/x/key", "home/x/"}, "./~/x"},
		"the content was moved": {[]string{"~/x/", "home/x/key"}, "$HOME/x"},
		"a file named ~":        {[]string{"~", "home/x/key"}, "$HOME/x"},
	} {
		t.Run(name, func(t *testing.T) {
			useDirectories(t, tt.paths...)
			check.Equal(t, check.Must(userhome.ResolvePath("~/x")), os.ExpandEnv(tt.want))
		})
	}
}

func TestResolvePath_RefusesAmbiguousPath(t *testing.T) {
	dir := useDirectories(t, "~/x/key", "home/x/key")
	_, err := userhome.ResolvePath("~/x")
	if want := "specify ./~/x or " + dir + "/home/x"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}

func TestDir_ResolvesTilde(t *testing.T) {
	dir := useDirectories(t, "~/old/hook.json")
	for value, want := range map[string]string{"~/new": "/home/new", "~/old": "/~/old"} {
		t.Setenv(userhome.Env, value)
		check.Equal(t, check.Must(userhome.Dir()), dir+want)
	}
}
