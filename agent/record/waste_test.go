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
		if warned != (i == 9) || s.Output.Specific.Context != s.Output.Message || before.Decision()+s.Decision() != "" {
			t.Errorf("call %d: %+v, then %+v; want no decision, and a warning for agent and user only at call 9",
				i, before, s)
		}
	}
}
