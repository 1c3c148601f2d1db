package p2p

import (
	"context"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRequestAccess_LimitsSizeAndSanitizesRefusal(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	voter, replica := newHost(t, fed.Nodes["a"][0]), newHost(t, fsmtest.Key("replica"))
	startPeerManager(t, voter, newAccess(t, "a", fed.Document), PeerManagerConfig{
		AccessRequests: func(_ context.Context, from AccessRequester) (AccessResponse, error) {
			if from.ID != replica.ID() || !from.Loopback {
				t.Errorf("the request came from %v, loopback %v; want the read replica, true", from.ID, from.Loopback)
			}
			return AccessResponse{Refusal: "\x1bno\n"}, nil
		},
	})
	connect(t, replica, voter)

	if _, err := RequestAccess(t.Context(), replica, voter.ID(), AccessRequest{Proof: make([]byte, JoinRequestBytesMax)}); err == nil {
		t.Error("a request above the size limit was answered")
	}
	response, err := RequestAccess(t.Context(), replica, voter.ID(), AccessRequest{Proof: make([]byte, JoinRequestBytesMax-64)})
	if err != nil || response.Refusal != " no " {
		t.Errorf("a request below the size limit: %q, %v; want the refusal without control characters", response.Refusal, err)
	}
}
