package p2p

import (
	"context"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestApplicationsAreBoundedAndAnswersPrintable(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	voter, member := newHost(t, fed.Nodes["a"][0]), newHost(t, fsmtest.Key("member"))
	newPeerManagerFor(t, voter, newAccess(t, "a", fed.Document), PeerManagerConfig{
		AccessRequests: func(_ context.Context, from AccessRequester) (AccessResponse, error) {
			if from.ID != member.ID() || !from.Loopback {
				t.Errorf("the application came from %v, loopback %v; want the member, true", from.ID, from.Loopback)
			}
			return AccessResponse{Refusal: "\x1bno\n"}, nil
		},
	})
	connect(t, member, voter)

	if _, err := RequestAccess(t.Context(), member, voter.ID(), AccessRequest{Proof: make([]byte, JoinRequestBytesMax)}); err == nil {
		t.Error("a request above the size limit was answered")
	}
	answer, err := RequestAccess(t.Context(), member, voter.ID(), AccessRequest{Proof: make([]byte, JoinRequestBytesMax-64)})
	if err != nil || answer.Refusal != " no " {
		t.Errorf("a request below the size limit: %q, %v; want the refusal without control characters", answer.Refusal, err)
	}
}
