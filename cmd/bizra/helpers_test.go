package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/newfederation"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){
		"bizra":       func() { os.Exit(mainCode()) },
		"bizra-guard": func() {}, // `bizra up --hook-only` copies it
		"newfederation": func() {
			if err := newfederation.Run(os.Args[1:]...); err != nil {
				panic(err)
			}
		},
		"bizra-hook": func() {
			os.Exit(hook.Run(context.Background(), hook.Options{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}))
		},
	})
}

// run runs the program in the test's process.
func run(ctx context.Context, args []string, in io.Reader, out, errOut io.Writer) int {
	return root.Run(ctx, version, args, in, out, errOut)
}

func newRootCommand() *cobra.Command { return root.NewCmdRoot(version) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

// useEmptyHome gives the test a home directory without bizra, and returns it.
func useEmptyHome(t *testing.T) string {
	t.Helper()
	home := t.TempDir()
	t.Setenv("HOME", home)
	for _, name := range []string{"BIZRA_HOME", "CLAUDE_CONFIG_DIR", "CODEX_HOME", "XDG_STATE_HOME"} {
		t.Setenv(name, "")
	}
	return home
}

// mustRun returns what bizra prints.
func mustRun(t *testing.T, in string, args ...string) string {
	t.Helper()
	var out strings.Builder
	if code := run(t.Context(), args, strings.NewReader(in), &out, &out); code != root.ExitOK && code != root.ExitDenied {
		t.Fatalf("bizra %q ended with %d: %s", args, code, &out)
	}
	return out.String()
}

// readLogLines returns all lines in the log of a home.
func readLogLines(home string) (lines []byte, err error) {
	records := store.New(home)
	defer records.Close()

	_, err = records.ReadLog("", math.MaxInt, func(line *store.LogLine) error {
		lines = fmt.Appendf(lines, "%s\n", line.First())
		return nil
	})
	return lines, err
}

// serveJSON starts a fake node that has a fixed response for each path, and returns its URL.
func serveJSON(t *testing.T, responses map[string]any) string {
	t.Helper()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response, found := responses[r.URL.Path]
		if !found {
			http.NotFound(w, r)
			return
		}

		w.Header().Set("Content-Type", wire.MediaJSON)
		if err := json.NewEncoder(w).Encode(response); err != nil {
			t.Errorf("respond to %s: %v", r.URL.Path, err)
		}
	}))
	t.Cleanup(node.Close)
	return node.URL
}
