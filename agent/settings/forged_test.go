package settings

import (
	"bytes"
	"encoding/hex"
	"net/http"
	"testing"

	"github.com/bizra/bizra/pci"
)

// A node can copy an operator's name and public key. It lacks only the signature.
func TestChain_RejectsLayerWithForgedSignature(t *testing.T) {
	first := bootstrapRegion()
	forged := first.withLayer("ada", "forged")
	proof, err := pci.Decode(forged.layer)
	if err != nil {
		t.Fatal(err)
	}
	wrong := proof.Signature.Value
	wrong[40] ^= 1
	forged.layer = bytes.Replace(forged.layer,
		hex.AppendEncode(nil, proof.Signature.Value[:]), hex.AppendEncode(nil, wrong[:]), 1)

	home := newJoinedHome(t, first)
	home.shared.region = &http.Client{Transport: forged}
	_, _ = home.Refresh(t.Context()) // only the rules in force count
	wantRules(t, home, "after rules with a forged signature", "first")
}
