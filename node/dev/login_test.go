package dev

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/test/kit/check"
)

// smallConfig configures one region with one voter in dir.
func smallConfig(dir string) Config {
	document := check.Must(Open(dir, 1, 1))
	return Config{Dir: dir, Document: document, HTTP: loopback + ":0", Log: slog.New(slog.DiscardHandler)}
}

func TestStart_LeavesLinkedLoginsAlone(t *testing.T) {
	check.E2E(t)
	own := login.Store(t.TempDir())
	check.Must(own.Begin(login.Request{Name: "a", Federation: "acme", Region: "a", Role: "reader"}))

	cfg := smallConfig(t.TempDir())
	check.NoError(t, os.Symlink(string(own), filepath.Join(cfg.Dir, login.DirName)))

	if _, err := Start(t.Context(), cfg); !strings.Contains(fmt.Sprint(err), "remove the link") {
		t.Errorf("got the error %v, want one about the link", err)
	}
	if got := check.Must(own.Open("a")).Federation; got != "acme" {
		t.Errorf("the user's login is now for federation %s, want acme", got)
	}
}

func TestStart_ResolvesLinksInKeyPath(t *testing.T) {
	check.E2E(t)
	dir := t.TempDir()
	link := filepath.Join(t.TempDir(), "link")
	check.NoError(t, os.Symlink(dir, link))

	f := check.Must(Start(t.Context(), smallConfig(link)))
	t.Cleanup(func() { check.NoError(t, f.Close()) })

	if path := check.Must(f.loginStore().Open("a")).OperatorKeyPath(); strings.HasPrefix(path, link) {
		t.Errorf("the login finds its operator key through the link, at %s", path)
	}
}
