package submit

import (
	"bytes"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// A document of any size must reach the leader from any node, together with its proof. It gets into the log only if an
// operator sent it.
func TestAdoptTravels(t *testing.T) {
	for _, from := range []int{0, 1, 3} {
		t.Run(fmt.Sprintf("node %d", from), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCast(t, 3, 1, nil)
				c.lead(0)
				document := bytes.Repeat([]byte("d"), federation.DocumentBytesMax)
				proof := c.Fed.Operator("a", startMillis).Sign(action.FederationAdopt, c.Fed.Next(fsmtest.Stricter).Adopts(), "")
				o, err := c.queues[from].Adopt(t.Context(), proof.Canonical(), document)
				if err != nil || o.Reject != nil || o.Receipt.Digest != proof.Digest() {
					t.Fatalf("outcome %+v, %v", o, err)
				}

				leader := c.regions[0]
				if len(leader.documents) != 1 || !bytes.Equal(leader.documents[0], document) {
					t.Fatalf("%d documents came to the leader", len(leader.documents))
				}

				theirs := c.agent.Sign(action.FederationAdopt, c.Fed.Next(fsmtest.Stricter).Adopts(), "")
				if o, err := c.queues[from].Adopt(t.Context(), theirs.Canonical(), document); err != nil || o.Reject != nil {
					t.Fatalf("an agent's: %+v, %v", o, err)
				}
				if calls := leader.calls(); len(leader.documents) != 1 || len(calls) != 2 || calls[1][0].Digest() != theirs.Digest() {
					t.Errorf("an agent's document was proposed: %d documents in %d calls",
						len(leader.documents), len(calls))
				}
				if o, err := c.queues[from].Adopt(t.Context(), forged(proof.Canonical()), document); err != nil || o.Reject == nil || o.Reject.Code != pci.RejectSignature {
					t.Errorf("a forged one: %+v, %v", o, err)
				}

				for name, in := range c.queues {
					if in.admittedProofs != 0 {
						t.Errorf("node %d holds %d", name, in.admittedProofs)
					}
				}
			})
		})
	}
}

func TestAdoptLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 3, 0, nil)
		c.lead(0)
		raw := c.proofs(2)
		for _, from := range []int{0, 1} {
			if _, err := c.queues[from].Adopt(t.Context(), raw[0], make([]byte, federation.DocumentBytesMax+1)); err == nil {
				t.Error("a document of more than the limit was taken")
			} else {
				check.ErrorIs(t, err, ErrTooLarge)
			}
		}

		for hops, request := range []submitRequest{
			{Proofs: raw[:1], Document: make([]byte, federation.DocumentBytesMax+1), Hops: 1},
			{Proofs: raw, Document: []byte("d"), Hops: 1},
			{Document: []byte("d"), Hops: 1},
		} {
			var response submitResponse
			if err := p2p.Call(t.Context(), c.Nodes[1].Host, c.Nodes[0].ID(), p2p.ProtocolSubmit, &request, &response); err != nil {
				t.Fatal(err)
			}
			if response.Failure == nil || response.Failure.Code != failTooLarge {
				t.Errorf("request %d was answered %+v", hops, response)
			}
		}

		// A request must have room for the largest document and proof.
		b, err := p2p.Marshal(&submitRequest{
			Proofs:        [][]byte{make([]byte, pci.EnvelopeBytesMax)},
			Document:      make([]byte, federation.DocumentBytesMax),
			Hops:          1,
			TimeoutMillis: 1 << 60,
		})
		if err != nil || len(b)+1 > submitRequestBytesMax {
			t.Errorf("%d bytes, at most %d: %v", len(b), submitRequestBytesMax, err)
		}
	})
}

// A proof with a document gets a call of its own.
func TestADocumentIsForwardedAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var calls []int
		gate := make(chan struct{})
		q := queueOver(alone(), Config{callsMax: 1})
		q.sendRequest = func(_ peer.ID, request *submitRequest) (*submitResponse, error) {
			raw, document := request.Proofs, request.Document
			mu.Lock()
			defer mu.Unlock()
			calls = append(calls, len(raw))
			if (document != nil) != (string(raw[0]) == "adopts") || document != nil && len(raw) != 1 {
				t.Errorf("%q went with a document of %d bytes", raw, len(document))
			}
			<-gate
			return decidedAll(request, make([]Result, len(raw))), nil
		}

		for _, text := range []string{"first", "a", "adopts", "b", "adopts", "c"} {
			var document []byte
			if text == "adopts" {
				document = []byte("document")
			}
			go func() { _, _ = q.forwardTo(t.Context(), "x", document, []byte(text)) }()
			synctest.Wait()
		}

		close(gate)
		synctest.Wait()
		q.wg.Wait()
		if want := []int{1, 3, 1, 1}; fmt.Sprint(calls) != fmt.Sprint(want) {
			t.Errorf("calls with %v proofs, want %v", calls, want)
		}
	})
}
