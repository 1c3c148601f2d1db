package federation_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

func TestAnOperatorWhoSignsTwiceCountsOnce(t *testing.T) {
	second, third := fsmtest.Key("second"), fsmtest.Key("third")
	f := fsmtest.New(1, 1)
	doc := f.Document
	doc.Regions[0].Operators = append(doc.Regions[0].Operators, second.Public(), third.Public())
	doc.Regions[0].OperatorsNeeded = 3

	for last, enough := range map[string]bool{"second": false, "third": true} {
		data := map[string]any{}
		if err := doc.Cosign("a", action.RegionRules, data, &federation.Cosigners{}, second, fsmtest.Key(last)); err != nil {
			t.Fatal(err)
		}
		proof := f.Operator("a", 1).Sign(action.RegionRules, data, "")
		if err := doc.CheckOperators("a", proof, nil); (err == nil) != enough {
			t.Errorf("with the cosigners second and %s: %v; want enough operators: %t", last, err, enough)
		}
	}
}
