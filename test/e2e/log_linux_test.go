package e2e

import (
	"encoding/json"
	"testing"
)

// TestLog_FollowsNewCalls watches the calls of agents as they happen.
func TestLog_FollowsNewCalls(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	u.mustRun("up", "--yes")
	u.call("c1", "go test ./...")
	lines := u.start("log", "--follow", "--json")
	for _, command := range []string{"go test ./...", "go vet ./..."} {
		line, err := lines.ReadBytes('\n')
		var call struct{ Command string }
		if err != nil || json.Unmarshal(line, &call) != nil || call.Command != command {
			t.Fatalf("bizra log --follow prints %q (%v), want the call %s", line, err, command)
		}
		u.call("c2", "go vet ./...")
	}
}
