package submit

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTicket_IsBoundToHolderAndExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newTwoCoreCluster(t)
		sendPart := func(node int, raw [][]byte, listed requestPart) partResult {
			request := &submitRequest{Hops: hopsMax, Proofs: raw, Parts: []requestPart{listed}}
			response, _ := c.queues[0].handleRequest(t.Context(), c.Nodes[node].ID(), request)
			return response.Parts[0]
		}

		poll := requestPart{Ticket: sendPart(1, c.newCallChain("ada", 1, hostileSteps), requestPart{Proofs: 1}).Ticket}
		if own, other := sendPart(1, nil, poll), sendPart(2, nil, poll); own.Ticket == "" || other.Failure == nil {
			t.Errorf("the holder got %+v, and another node %+v", own, other)
		}

		<-time.After(2 * handleTimeout)
		if late := sendPart(1, nil, poll); late.Failure == nil || late.Failure.Code != failUnknown {
			t.Errorf("an expired ticket got %+v, want an unknown outcome", late)
		}
	})
}
