package client_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAgentOf_IgnoresAgentsWithOtherKeys(t *testing.T) {
	key := pci.NewKeyFromSeed([32]byte{9})
	squatter := map[string]any{"agent_id": client.Sender{Key: key}.ID(), "public_key": headHash}
	owner := map[string]any{"agent_id": "ada", "public_key": fmt.Sprintf("%x", key.Public())}
	c := newJSONClient(t, func(r *http.Request) any {
		if r.URL.Path == "/v1/agents" {
			return map[string]any{"agents": []any{squatter, owner}}
		}
		return squatter
	})

	check.Equal(t, check.Must(c.AgentOf(t.Context(), key)), "ada")
}

func TestReceipt_RequiresDigestOfDenialWithEntry(t *testing.T) {
	denial := outcome.Receipt{Version: 1, Code: pci.RejectFateViolation}
	c := newJSONClient(t, func(*http.Request) any { return denial })
	check.NoError(t, errorOf(c.Receipt(t.Context(), headHash)))

	denial.Index = new(int64(7))
	check.ErrorIs(t, errorOf(c.Receipt(t.Context(), headHash)), client.ErrOtherProof)
}
