package outbox

import (
	"errors"
	"net/http"
	"testing"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestHandleUndecided_DeniesAgentUnlessKeyWasReplaced(t *testing.T) {
	for signer, denied := range map[string]bool{"bot": true, "old key": false} {
		t.Run(signer, func(t *testing.T) {
			sub, queue := newSigningQueue(t, &store.Item{})
			queue.Signer = keyID(fsmtest.Key(signer))

			result := wire.ProofResult{Problem: &wire.Problem{}}
			sub.handleUndecided(queue, result, pci.RejectRoleViolation, errors.New("unknown key"))
			check.Equal(t, sub.paused["bot"] != nil, denied)
		})
	}
}

func TestHandleUndecided_DeniesAgentOnlyForLastingCause(t *testing.T) {
	for name, c := range map[string]struct {
		problem wire.Problem
		denied  bool
	}{
		"clock ahead": {wire.Problem{Status: http.StatusServiceUnavailable, Code: new(pci.RejectTimestampFuture)}, true},
		"bad token":   {wire.Problem{Status: http.StatusUnauthorized}, true},
		"overload":    {wire.Problem{Status: http.StatusServiceUnavailable}, false},
	} {
		t.Run(name, func(t *testing.T) {
			sub, queue := newSigningQueue(t, &store.Item{})
			result := wire.ProofResult{Problem: &c.problem}
			code, refusal := refusalOf(result)

			sub.handleUndecided(queue, result, code, refusal)
			check.Equal(t, sub.paused["bot"] != nil, c.denied)
			check.Equal(t, sub.paused[""] != nil, !c.denied)
		})
	}
}

func TestIsPermanentRefusal_IncludesRoleViolationWithTemporaryStatus(t *testing.T) {
	problem := &wire.Problem{Status: http.StatusServiceUnavailable}
	check.Equal(t, isPermanentRefusal(problem), false)

	problem.Code = new(pci.RejectRoleViolation)
	check.Equal(t, isPermanentRefusal(problem), true)
}
