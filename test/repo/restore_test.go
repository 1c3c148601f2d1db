package repo

import (
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/action"
)

// A restore undoes what lost entries took away. A new action of that kind must be in both lists of what to repeat.
func TestRestoreChecklists_AreComplete(t *testing.T) {
	commands := map[string]string{
		action.AgentRevoke:       "bizra access revoke",
		action.AgentTeams:        "bizra agent teams",
		action.RegionRules:       "bizra constitution apply",
		action.AttachmentErase:   "bizra ledger erase",
		action.AccessRevoke:      "bizra access revoke",
		action.FederationAdopt:   "constitution",
		action.FederationApprove: "constitution",
		action.ChildRemove:       "bizra federation child remove",
		action.MemoryForget:      "bizra memory forget",
		action.ApprovalEnd:       "bizra approve --end",
	}

	for _, list := range []struct{ file, from, to string }{
		{"cmd/bizra/internal/regioncmd/reopen.go", "const reopenChecklist", "\n\n"},
		{"docs/cluster/backup.md", "| Lost change |", "\n\n"},
	} {
		whole, err := os.ReadFile("../../" + list.file)
		if err != nil {
			t.Fatal(err)
		}
		_, text, _ := strings.Cut(string(whole), list.from)
		text, _, _ = strings.Cut(text, list.to)

		for _, info := range action.All() {
			command, known := commands[info.Name]
			if info.Revokes && !known || !strings.Contains(text, command) {
				t.Errorf("%s does not say how to repeat %s after a restore", list.file, info.Name)
			}
		}
	}
}
