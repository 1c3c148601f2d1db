package entry_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
)

func TestReadDocumentAction_RejectsInvalidOptions(t *testing.T) {
	key := `"` + strings.Repeat("ab", 32) + `"`
	for _, test := range []struct{ action, fields, want string }{
		{action.FederationAdopt, `"restart":false`, "data.restart must be true"},
		{action.FederationApprove, `"drops_up_to":0`, "data.drops_up_to must be positive"},
		{action.RegionRecover, `"survivor":` + key + `,"root":` + key + `,"entries":1,"kept":2`, "data.kept must be"},
		{action.FederationAdopt, `"removes":[{"operator":"bob","grants":"revoke"}]`, "operator must be a public key"},
		{action.FederationAdopt, `"removes":[{"operator":` + key + `,"grants":"some"}]`, "must be keep or revoke"},
	} {
		value, err := pci.Parse([]byte(`{"version":2,"digest":`+key+`,`+test.fields+`}`), pci.Limits{BytesMax: 1 << 10})
		if err != nil {
			t.Fatal(err)
		}

		data := pci.ReadObject(value)
		entry.ReadDocumentAction(test.action, data)
		if err := data.Done(); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got %v, want %q", test.fields, err, test.want)
		}
	}
}
