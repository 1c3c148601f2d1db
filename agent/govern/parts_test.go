package govern_test

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/store"
)

// TestOpen_ConcurrentFirstUseSharesKeys opens a new home in many goroutines at once, as CLIs do. All must find the same secret and keys.
func TestOpen_ConcurrentFirstUseSharesKeys(t *testing.T) {
	dir := t.TempDir() + "/home"
	var wg sync.WaitGroup
	got := make([]string, 8)
	for i := range got {
		wg.Go(func() {
			h, err := openHome(dir)
			if err != nil {
				t.Error(err)
				return
			}

			key, err := h.Key(h.AgentID(agentcli.Codex))
			if err != nil {
				t.Error(err)
				return
			}

			public := key.Public()
			got[i] = h.ID() + string(public[:])
		})
	}

	wg.Wait()
	for _, g := range got {
		if g != got[0] || g == "" {
			t.Errorf("%x and %x", g, got[0])
		}
	}

	h, err := openHome(dir)
	if err != nil {
		t.Fatal(err)
	}

	claude, err := h.Key(h.AgentID(agentcli.Claude))
	if public := claude.Public(); err != nil || strings.HasSuffix(got[0], string(public[:])) {
		t.Errorf("two CLIs have one key, %v", err)
	}

	err = filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		if info, serr := os.Stat(path); err == nil && serr == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		if len(filepath.Ext(path)) > 10 { // a temporary name
			t.Errorf("%s was left behind", path)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// TestLogLine_MasksSecretInLongCommand checks that long texts are cut and secrets masked.
func TestLogLine_MasksSecretInLongCommand(t *testing.T) {
	h := newHome(t)
	token := "ghp_" + strings.Repeat("a1B2c3D4e", 4)
	address := "https://api.github.com/" + strings.Repeat("x", store.LineBytesMax)
	runHook(t, h, bashBefore("s1", "t1", "curl -H 'Authorization: Bearer "+token+"' "+address))

	line := string(logLines(t, h)[0].First())
	if strings.Contains(line, token) || !strings.Contains(line, "api.github.com") {
		t.Errorf("the log has %.500s, want the call without its secret", line)
	}
}
