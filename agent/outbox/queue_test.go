package outbox

import (
	"testing"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// newSigningQueue returns a submitter with a policy, and a queue of the agent bot with one item.
func newSigningQueue(t *testing.T, item *store.Item) (*submitter, *sessionQueue) {
	t.Helper()
	sub := new(fakeRegion).openOutbox(t, false).newSubmitter(false)
	t.Cleanup(sub.region.Close)

	queue := newSessionQueue("s")
	queue.agent = "bot"
	queue.items = []*roundItem{{Item: item}}
	return sub, queue
}

func TestFetchTip_LeavesSessionOfAnotherAgent(t *testing.T) {
	for opener, continues := range map[string]bool{"bot": true, "eve": false} {
		t.Run(opener, func(t *testing.T) {
			region := fakeRegion{body: wire.Session{ID: "s", Opener: opener, Tips: []wire.Tip{{Head: "tip"}}}}
			sub := region.openOutbox(t, false).newSubmitter(false)
			defer sub.region.Close()
			queue := newSessionQueue("s")
			queue.agent = "bot"

			check.NoError(t, sub.fetchTip(t.Context(), queue))
			check.Equal(t, queue.ledgerSession() == "s", continues)
			check.Equal(t, queue.chain.Tip().Head == "tip", continues)
		})
	}
}

func TestSignItem_RejectsPromptOfUnattendedAgent(t *testing.T) {
	call := StepData{To: StateComputing, Tool: "Bash", Approval: outcome.ApprovalPrompt}
	sub, queue := newSigningQueue(t, &store.Item{Step: call.Step()})

	queue.unattended = true
	wantError(t, sub.signItem(queue, queue.items[0], fsmtest.Key("bot")), "not registered as attended")

	queue.unattended = false
	check.NoError(t, sub.signItem(queue, queue.items[0], fsmtest.Key("bot")))
}

func TestSignItem_RejectsStepWithProofOfAnotherRegion(t *testing.T) {
	item := &store.Item{Step: ClosingStep(nil), Proofs: []store.Proof{{}}}
	sub, queue := newSigningQueue(t, item)
	wantError(t, sub.signItem(queue, queue.items[0], fsmtest.Key("bot")), "rejected by another region")

	item.Proofs = nil
	check.NoError(t, sub.signItem(queue, queue.items[0], fsmtest.Key("bot")))
}
