package operate

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

// A digest does not cover the signature, so the forged proof has the requested one.
func TestElevatedPattern_RejectsForgedSignature(t *testing.T) {
	author := fsmtest.New(1, 1).Agent("ada", 1000)
	genuine := author.Sign(action.PatternElevate, map[string]any{"name": "retry"}, "")
	digest := fmt.Sprintf("%x", genuine.Digest())

	for want, proof := range map[federation.Key]*pci.Envelope{author.Key.Public(): genuine, {}: fsmtest.ForgeProof(genuine)} {
		node := dialFakeNode(t, map[string]any{"/v1/patterns/" + digest: wire.PatternRecord{Proof: proof.Canonical()}})
		if _, key, err := ElevatedPattern(t.Context(), node, digest); key != want || (err == nil) != (proof == genuine) {
			t.Errorf("got the author %v and %v, want %v", key, err, want)
		}
	}
}

func TestElevatedPattern_RejectsOtherPattern(t *testing.T) {
	other := fsmtest.New(1, 1).Agent("ada", 1000).Sign(action.PatternElevate, map[string]any{"name": "retry"}, "")
	node := dialScriptedNode(map[string]any{"/v1/patterns/wanted": wire.PatternRecord{Proof: other.Canonical()}})
	_, _, err := ElevatedPattern(t.Context(), node, "wanted")
	wantError(t, err, "digest mismatch")
}
