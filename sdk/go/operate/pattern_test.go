package operate

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// A digest does not cover the signature, so the forged proof has the requested one.
func TestElevatedPattern_RejectsForgedSignature(t *testing.T) {
	author := fsmtest.New(1, 1).Agent("ada", 1000)
	genuine := author.Sign(action.PatternElevate, map[string]any{"name": "retry"}, "")
	digest := fmt.Sprintf("%x", genuine.Digest())

	for want, proof := range map[federation.Key]*pci.Envelope{author.Key.Public(): genuine, {}: fsmtest.ForgeProof(genuine)} {
		node := dialFakeNode(t, map[string]any{"/v1/patterns/" + digest: wire.PatternRecord{Proof: proof.Canonical()}})
		_, key, err := ElevatedPattern(t.Context(), node, digest)
		check.Equal(t, key, want)
		if isGenuine := proof == genuine; (err == nil) != isGenuine {
			t.Errorf("got the error %v, want success: %t", err, isGenuine)
		}
	}
}

func TestElevatedPattern_RejectsOtherPattern(t *testing.T) {
	other := fsmtest.New(1, 1).Agent("ada", 1000).Sign(action.PatternElevate, map[string]any{"name": "retry"}, "")
	node := dialScriptedNode(map[string]any{"/v1/patterns/wanted": wire.PatternRecord{Proof: other.Canonical()}})
	_, _, err := ElevatedPattern(t.Context(), node, "wanted")
	wantError(t, err, "digest mismatch")
}
