package client

import (
	"testing"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestDenialRun_KeepsResultWithItsCall(t *testing.T) {
	run := denialRun{parent: "own", previous: session.ResultFailed, hasCall: true}
	next := check.Must(Action{Tool: "pay"}.Transition("s", session.Computing))
	previousAt := func(head string) string {
		tip := wire.Tip{Head: head, State: session.Computing.String()}
		return check.Must(run.rebase(next, tip)).Data.At("previous").String()
	}

	check.Equal(t, previousAt("own"), "failed")
	check.Equal(t, previousAt("call of another process"), "")
}
