package record_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
)

func TestLoopWarning_FollowsFifthIdenticalResult(t *testing.T) {
	h := governtest.NewHome(t)
	for i, output := range "aaaabaaaaaa" {
		id := fmt.Sprint("t", i)
		before := governtest.RunHookAs(t, h, agentcli.Codex, governtest.BashBefore("s", id, "ls"))
		s := governtest.RunHookAs(t, h, agentcli.Codex, governtest.BashAfter("s", id, "ls", `"`+string(output)+`"`))
		warned := strings.Contains(s.Output.Message, "5 times in a row")
		if warned != (i == 9) {
			t.Errorf("call %d gets the message %q, want a warning only at call 9", i, s.Output.Message)
		}
		if s.Output.Specific.Context != s.Output.Message {
			t.Errorf("call %d tells the agent %q, want %q as for the user", i, s.Output.Specific.Context, s.Output.Message)
		}
		if got := before.Decision() + s.Decision(); got != "" {
			t.Errorf("call %d gets the decision %q, want none", i, got)
		}
	}
}
