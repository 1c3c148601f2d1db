package localapi

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// The button on the page approves the call that waits, and its rule from then on.
func TestAlwaysOnThePage(t *testing.T) {
	check.E2E(t)

	d := newApprovalDesk(t)
	t.Setenv("HOME", t.TempDir())
	project := filepath.Join(os.Getenv("HOME"), "shop")
	if err := os.MkdirAll(filepath.Join(project, ".git"), 0o700); err != nil {
		t.Fatal(err)
	}

	call := func(message string) govern.Decision {
		input, err := pci.FromGo(map[string]any{"command": "git commit --no-verify -m " + message})
		if err != nil {
			t.Fatal(err)
		}

		return d.governor.Before(t.Context(), &policy.Call{
			Agent:   "claude-code",
			Session: "s",
			Tool:    "Bash",
			Input:   input,
			Dir:     project,
		})
	}

	id := call("one").Approval
	if !strings.Contains(d.get("/approvals"), "step=always") {
		t.Error("the page has no button for a standing approval")
	}

	shown := d.get("/approvals/" + id + "?step=always")
	if !strings.Contains(shown, "every call") || !strings.Contains(shown, filepath.Base(project)+"</code>") {
		t.Errorf("the page does not say what is signed:\n%s", shown)
	}

	d.submit(id, shown)
	for _, message := range []string{"one", "one", "two"} {
		if got := call(message); got.Verdict != effect.Allow {
			t.Errorf("commit %s: %+v, want it allowed", message, got)
		}
	}

	if left := approval.NewManager(d.home).PendingCalls(); len(left) > 0 {
		t.Errorf("%+v is left over", left[0])
	}
}
