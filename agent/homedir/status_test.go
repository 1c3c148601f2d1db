package homedir_test

import (
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// TestStatus_WorksOnFullDisk reads a home that no process has open, while nothing can be written.
func TestStatus_WorksOnFullDisk(t *testing.T) {
	check.E2E(t)
	if !check.InOwnProcess(t) {
		return
	}

	for calls := range 2 {
		h := governtest.NewOfflineHome(t)
		for range calls {
			governtest.RunCall(t, h, governtest.ListCall(t))
		}
		h.Store.Close()

		makeRoom := check.LimitFileSize(t, 0)
		hook := governtest.Reopen(t, h)
		verdict := hook.Before(t.Context(), governtest.ShellCall(t, "t", "go test")).Verdict
		status, err := governtest.Reopen(t, h).Status()
		makeRoom()

		if verdict != effect.Deny || err != nil || len(status.Unsent) != calls || status.Decisions["allow"] != calls {
			t.Errorf("a call gets %s, and the status is %+v (%v); want a denial, and %d allowed calls",
				verdict, status, err, calls)
		}
	}
}

func TestStatus_ReportsUnreadableFiles(t *testing.T) {
	for file, want := range map[string]string{settings.FilePolicy: "failed to read the policy", store.File: store.ErrDamaged.Error()} {
		h := governtest.NewHome(t)
		check.NoError(t, os.Mkdir(h.Path(file), 0o700))
		if _, err := h.Status(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with a directory as %s: %v, want %q", file, err, want)
		}
	}
}
