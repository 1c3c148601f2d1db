package outbox

import (
	"errors"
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
