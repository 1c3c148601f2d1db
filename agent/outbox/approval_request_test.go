package outbox

import (
	"testing"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestUpdateRequestNote_IgnoresEarlierAttempt(t *testing.T) {
	for attempt, wantEntry := range map[string]int64{"latest": 7, "earlier": 0} {
		t.Run(attempt, func(t *testing.T) {
			item := &store.Item{Record: attempt, Request: "call", Proofs: []store.Proof{{Verdict: outcome.Held, Request: 7}}}
			check.NoError(t, newOutbox(t).store.Update(t.Context(), func(tx *store.Tx) error {
				tx.PutRequestNote("call", store.RequestNote{Record: "latest"})
				updateRequestNote(tx, item)
				check.Equal(t, tx.RequestNote("call").Entry, wantEntry)
				return nil
			}))
		})
	}
}
