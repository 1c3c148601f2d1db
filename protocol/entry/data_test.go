package entry_test

import (
	"encoding/hex"
	"errors"
	"maps"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/testregion"
)

const nowMillis = 1_772_452_800_000

// TestPayloadReaders_AgreeWithStateMachine sends well-formed and malformed proofs to a region. A verifier's reader must reject
// exactly those whose form the region rejects.
func TestPayloadReaders_AgreeWithStateMachine(t *testing.T) {
	fed := fsmtest.New(1, 1)
	next := fed.Next(fsmtest.Stricter)
	digest := fed.Document.Digest()

	layer, err := constitution.ParseLayer([]byte("rules: []"), effect.RegionLayer, nil)
	if err != nil {
		t.Fatal(err)
	}
	rules, err := pci.Parse(layer.Canonical(), pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}

	readers := []struct {
		action string
		data   map[string]any
		read   func(*pci.Envelope) error
	}{
		{
			action.RegionRules,
			map[string]any{"region": "a", "layer": rules, "document": hex.EncodeToString(digest[:]), "previous": ""},
			func(proof *pci.Envelope) error {
				_, err := entry.ParseRegionRules(proof.Canonical(), "a")
				return err
			},
		},
		{
			action.FederationAdopt,
			next.Adopts(),
			func(proof *pci.Envelope) error {
				adoption := entry.Adoption{Version: 2, Document: next.Document.Canonical(), Proof: proof}
				_, err := adoption.CheckStep(fed.Document, false)
				return err
			},
		},
		{
			action.ChildAnchor,
			entry.AnchorData("a", "acme", []byte("a certificate"), nil),
			func(proof *pci.Envelope) error {
				if _, _, ok := entry.ReadAnchor(&entry.Entry{Kind: entry.KindProof, Region: "a", Envelope: proof}); !ok {
					return errors.New("not an anchor")
				}
				return nil
			},
		},
	}

	edits := []struct {
		name       string
		set        map[string]any
		stateHash  string
		wellFormed bool
	}{
		{name: "unchanged", wellFormed: true},
		{name: "an unknown field", set: map[string]any{"extra": 1}},
		{name: "another region", set: map[string]any{"region": "b"}},
		{name: "malformed cosigners", set: map[string]any{"cosigners": 1}},
		{name: "a state hash", stateHash: hex.EncodeToString(digest[:])},
	}

	for _, reader := range readers {
		for _, edit := range edits {
			t.Run(reader.action+"/"+edit.name, func(t *testing.T) {
				data := maps.Clone(reader.data)
				maps.Copy(data, edit.set)

				// The region checks the form before the sender. So a stranger's proof gets no further, and any denial
				// with the code SCHEMA is about its form.
				region := testregion.NewAt(t, fed, "a", nowMillis)
				receipt := region.Submit(fed.Agent("stranger", nowMillis).Sign(reader.action, data, edit.stateHash))[0]
				if wellFormed := receipt.Code != pci.RejectSchema; wellFormed != edit.wellFormed {
					t.Errorf("the region responds %v (%s), want well formed: %v", receipt.Code, receipt.Reason, edit.wellFormed)
				}

				err := reader.read(fed.Operator("a", nowMillis).Sign(reader.action, data, edit.stateHash))
				if (err == nil) != edit.wellFormed {
					t.Errorf("the reader returns %v, want well formed: %v", err, edit.wellFormed)
				}
			})
		}
	}
}
