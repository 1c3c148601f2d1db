package e2e

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestDev pastes the commands that `bizra dev` prints, before and after a restart. The folder's name needs quotes.
func TestDev(t *testing.T) {
	t.Parallel()
	testDev(t, "--voters 1", 6, 4)
}

// TestDev_Tree does the same with a tree. The commands then work in a child, and verify a bundle with the root's
// document.
func TestDev_Tree(t *testing.T) {
	t.Parallel()
	testDev(t, "--tree --regions 2", 5, 6)
}

func testDev(t *testing.T, shape string, commandsMin, nodes int) {
	cfg := tourConfig{
		Dir: t.TempDir(), Log: t.Output(),
		Env: []string{
			"HOME=" + t.TempDir(), "BIZRA_HOME=",
			"PATH=" + builtPrograms(t).dir + string(os.PathListSeparator) + os.Getenv("PATH"),
		},
	}

	sh, err := newShell(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer sh.close()

	start := func(command string, ready ...string) *background {
		t.Helper()
		b, err := startBackground(t.Context(), sh, tourStep{Command: command, Want: append([]string{anyText}, ready...)}, cfg)
		if err != nil {
			if b != nil {
				_ = b.stop() // the first error says more
			}
			t.Fatal(err)
		}
		return b
	}

	session := func(options string, meanwhile func()) (listening []string) {
		dev := start(`bizra dev --data-dir ~/"my dev" `+shape+" "+options, "…Press Ctrl-C to stop.")
		defer func() {
			if err := dev.stop(); err != nil {
				t.Error(err)
			}
		}()

		commands := regexp.MustCompile(`(?m)^  ((?:export|bizra) (?:.*\\\n)*.*)$`).FindAllStringSubmatch(dev.output(), -1)
		if len(commands) < commandsMin {
			t.Fatalf("%d commands, want at least %d:\n%s", len(commands), commandsMin, dev.output())
		}

		for _, c := range commands {
			if strings.HasPrefix(c[1], "bizra node --join") {
				err = start(c[1], withoutDeadlines("This node is a read replica in region a…")).stop()
			} else {
				err = sh.step(t.Context(), tourStep{Command: withoutDeadlines(c[1])}, false)
			}
			if err != nil {
				t.Fatalf("the suggested command %q failed: %v", c[1], err)
			}
		}

		meanwhile()
		return regexp.MustCompile(`(?m)^listening .*`).FindAllString(dev.output(), -1)
	}

	prints := func(command, want string) {
		t.Helper()
		Await(t, command+" prints "+want, func(context.Context) error {
			if out, _, err := sh.run(command); err != nil || !strings.Contains(out, want) {
				return fmt.Errorf("%s: %w", out, err)
			}
			return nil
		})
	}

	first := session("--http 127.0.0.1:0", func() { prints(`bizra dev --data-dir ~/"my dev"`, "is already running") })
	second := session("--traffic", func() {
		prints("bizra log", "example-trainer")
		prints("bizra market licenses", "globex")
		if !strings.Contains(shape, "--tree") {
			prints("bizra pattern list", "asks")
			prints("bizra pattern find", "Searched 4 reports and published 0 passages")
			prints("bizra pattern show $(bizra pattern list | grep -o '^injected-[0-9a-f]*')", "reported 4 times")
		}
	})
	if len(first) != nodes || !slices.Equal(first, second) {
		t.Errorf("the nodes listened at\n%s\nand after the restart at\n%s",
			strings.Join(first, "\n"), strings.Join(second, "\n"))
	}
}
