// Package program builds binaries for tests and prevents `go test` from caching stale results for them.
//
// The test cache tracks files opened by a test, but not by its subprocesses. Tests that build or run this repository's
// binaries or scripts must therefore call [Build], [Command] or [Watch], as enforced by test/repo. These functions
// require a running test, because Go does not track accesses made by TestMain.
package program

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// Root returns the directory of the repository, also in a test of a nested module.
func Root(t testing.TB) string {
	t.Helper()
	return filepath.Clean(pathToRoot(t))
}

// pathToRoot returns the repository as the working directory followed by "/..". Go ignores files whose path does not
// start with the directory of the test's module, so a clean path would hide the main module from a nested one.
func pathToRoot(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}

	for ; filepath.Clean(dir) != "/"; dir += "/.." {
		if _, err := os.Stat(dir + "/test/kit/program"); err == nil {
			return dir
		}
	}

	t.Fatal("the working directory is outside the repository")
	return ""
}

// Watch makes the cached result of a test depend on every file in the repository, since a child process may read any.
func Watch(t testing.TB) {
	t.Helper()

	// Go also records the variables that a test reads. These flags can replace source files.
	_ = os.Getenv("GOFLAGS")

	// For each directory that a test lists, Go records the name, size and modification time of all entries.
	err := fs.WalkDir(os.DirFS(pathToRoot(t)), ".", func(path string, entry fs.DirEntry, err error) error {
		if entry != nil && entry.IsDir() && isGenerated(path) {
			return fs.SkipDir
		}
		return err
	})
	if err != nil {
		t.Fatalf("list the repository: %v", err)
	}
}

func isGenerated(dir string) bool {
	return slices.Contains([]string{".git", "bin", "dist"}, dir) ||
		slices.Contains([]string{"node_modules", ".venv", "__pycache__"}, filepath.Base(dir))
}

// Command calls [Watch] and returns a command, such as go or make, that runs in the root of the repository.
func Command(t testing.TB, name string, args ...string) *exec.Cmd {
	t.Helper()
	Watch(t)

	command := exec.Command(name, args...) //nolint:gosec // the test chooses the command
	command.Dir = Root(t)
	return command
}

// Build puts the programs with these names, from the directory cmd, into dir. It keeps a copy in bin, so that Go links
// only those that have changed. If the test measures coverage, so do the programs.
func Build(t testing.TB, dir string, names ...string) {
	t.Helper()
	kept := filepath.Join(Root(t), "bin", "test")
	build := []string{"build", "-buildvcs=false", "-ldflags=-s -w"}
	if os.Getenv("GOCOVERDIR") != "" {
		kept += "-cover"
		build = append(build, "-cover", "-coverpkg=./...")
	}

	build = append(build, "-o", kept)
	var programs []string
	for _, name := range names {
		build = append(build, "./cmd/"+name)
		programs = append(programs, filepath.Join(kept, name))
	}

	// The tests of several packages run at the same time.
	locked := lock(t, kept)
	defer locked.Close()

	run(t, Command(t, "go", build...))

	// If this process wrote the copies, a parallel test's child could inherit one while it is open: "text file busy".
	run(t, Command(t, "cp", append(programs, dir)...))
}

// lock creates a directory and takes its file lock. Closing the result releases the lock.
func lock(t testing.TB, dir string) *os.File {
	t.Helper()
	if err := os.MkdirAll(dir, 0o750); err != nil {
		t.Fatal(err)
	}

	file, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600) //nolint:gosec // below bin
	if err != nil {
		t.Fatal(err)
	}

	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatalf("lock %s: %v", dir, err)
	}
	return file
}

func run(t testing.TB, command *exec.Cmd) {
	t.Helper()
	if out, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(command.Args, " "), err, out)
	}
}
