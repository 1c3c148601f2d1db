package rulescmd

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestRegionRulesIn_RejectsForgedSignature(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1), "a")
	layer := check.Must(constitution.ParseLayer([]byte("version: 1\nrules: [{name: own, deny: {tool: x}}]"), effect.RegionLayer, nil))
	change := check.Must(operate.ReplaceRegionRules(&client.Policy{DocumentDigest: fmt.Sprintf("%x", r.Document().Digest())}, layer))
	change.Data["region"] = "a"
	proof := r.Fed.Operator("a", r.Now).Sign(change.Name, change.Data, "")
	index := r.Accept(proof).Index
	bundle := r.Bundle(r.Seal(), index, "")
	check.Must(regionRulesIn(check.Must(bundle.Marshal())))

	wrong := proof.Signature.Value
	wrong[40] ^= 1
	bundle.Entry.Data = bytes.Replace(bundle.Entry.Data,
		hex.AppendEncode(nil, proof.Signature.Value[:]), hex.AppendEncode(nil, wrong[:]), 1)
	if rules, err := regionRulesIn(check.Must(bundle.Marshal())); rules != nil || err == nil {
		t.Errorf("got the rules %s and %v, want only an error", rules, err)
	}
}
