package kube

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func TestProve_SucceedsOnlyIfRegionAcceptsProofs(t *testing.T) {
	check.E2E(t)

	// With open registration, the first key that signs as the test agent gets its ID.
	running := check.Must(nodetest.Start(t.Context()))
	t.Cleanup(func() { check.NoError(t, running.Stop()) })
	region := check.Must(client.New(client.Config{URLs: []string{running.URL}}))

	name, err := Prove(t.Context(), region, fmt.Sprintf("%x", [32]byte{1}))
	check.NoError(t, err)
	if _, err := region.Session(t.Context(), name); err != nil {
		t.Errorf("the ledger lacks the session %s: %v", name, err)
	}

	if _, err := Prove(t.Context(), region, fmt.Sprintf("%x", [32]byte{2})); pci.CodeOf(err) != pci.RejectRoleViolation {
		t.Errorf("Prove with another key returned %v, want REJECT_ROLE_VIOLATION", err)
	}
}
