package calls_test

import (
	"testing"

	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestFindPartial_ShowsWhatWholeWordsMiss(t *testing.T) {
	for _, c := range []struct{ text, input, output, want string }{
		{"cus_7", `{"url":"https://shop.example/customers/cus_7/orders"}`, "", "https://shop.example/customers/cus_7/orders"},
		{"cus_7", `{"ids":"cus_6|cus_7|cus_8"}`, "", "cus_6|cus_7|cus_8"},
		{"cus_7", `{"path":"/srv/cus_7.json"}`, "", "/srv/cus_7.json"},
		{"cus_7", `{"note":"顧客cus_7の注文"}`, "", "顧客cus_7の注文"},
		{"cus_7", `{"customer":"cus_70"}`, "", "cus_70"},
		{"cus_7", `{"customer":"ｃｕｓ＿７"}`, "", "ｃｕｓ＿７"},
		{"cus_7", `{}`, `{"customer":"CUS_7"}`, "CUS_7"},
		{"José", `{"name":"Jose\u0301"}`, "", "Jose\u0301"},
		{"a@b.example", `{"url":"/r?to=%2Fu%3Fm%3Da%2540b.example"}`, "", "/r?to=%2Fu%3Fm%3Da%2540b.example"},
		{"cus_7", `{"customer":"cus_8"}`, `{"amount":7}`, ""},
	} {
		row := &calls.Row{Call: wire.Call{Entry: new(int64(1)), Tool: "lookup", Output: c.output}, InputSum: []byte{1}}
		check.NoError(t, row.ReadArguments(func(*calls.Ref) (string, bool, error) { return c.input, false, nil }))

		terms := calls.ParseTerms(c.text)
		if calls.HasTerms(&row.Call, terms) {
			t.Errorf("%s selects %s", c.text, c.input)
		}
		check.Equal(t, check.Must(row.FindPartial(terms, nil)), c.want)
	}
}
