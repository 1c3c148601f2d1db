package client_test

import (
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func TestBatch_RefusesToSignMemoryActions(t *testing.T) {
	add := func(actionName string) error {
		batch := client.Batch{
			Sender:   client.Sender{Key: pci.NewKeyFromSeed([32]byte{9})},
			Known:    &client.Context{PolicyHash: policyHash},
			SignOnly: true,
			Report:   func(client.BatchResult) error { return nil },
		}
		return batch.Add(t.Context(), &client.Payload{Action: actionName, Data: mustParse(t, "{}")})
	}

	check.NoError(t, add(action.ApprovalEnd))
	checkErrorContains(t, add(action.MemoryStore), "cannot be signed here")
	checkErrorContains(t, add(action.MemoryForget), "cannot be signed here")
}
