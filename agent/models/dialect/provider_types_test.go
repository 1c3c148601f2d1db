package dialect

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// readProviderTypes returns names from the official SDKs, by kind and by meaning. test/sdk/test_provider_types.py
// checks that the file has them all.
func readProviderTypes(t *testing.T) (types map[string]map[string][]string) {
	t.Helper()
	check.NoError(t, json.Unmarshal(check.Must(os.ReadFile("testdata/provider_types.json")), &types))
	return types
}

func TestNamesStoredObject_KnowsIDFieldsOfSDKs(t *testing.T) {
	fields := readProviderTypes(t)["id_fields"]
	for meaning, value := range map[string]string{"stored": `"x"`, "stored_lists": `["x"]`, "other": `"x"`} {
		for _, name := range fields[meaning] {
			request := &Request{Body: fmt.Appendf(nil, `{"tools":[{%q:%s}]}`, name, value)}
			if got := request.NamesStoredObject(func(string) bool { return false }); got != (meaning != "other") {
				t.Errorf("%s is listed as %s, but names a stored object: %t", name, meaning, got)
			}
		}
	}
}

func TestRelay_KnowsItemsOfSDKs(t *testing.T) {
	types := readProviderTypes(t)
	for _, c := range []struct {
		kind, meaning, fields string
		wantCalls             int
	}{
		{"items", "run_by_agent", `"call_id":"c"`, 1},
		{"items", "run_as_execution_says", `"call_id":"c","execution":"client"`, 1},
		{"items", "run_as_execution_says", `"call_id":"c","execution":"server"`, 0},
		{"items", "other_with_call_id", `"call_id":"c"`, 0},
		{"items", "other", `"status":"completed"`, 0},
		{"blocks", "run_by_agent", `"input":{}`, 1},
		{"blocks", "other", `"input":{}`, 0},
	} {
		api, list := Responses, "output"
		if c.kind == "blocks" {
			api, list = Messages, "content"
		}
		if len(types[c.kind][c.meaning]) == 0 {
			t.Errorf("no %s are listed as %s", c.kind, c.meaning)
		}

		for _, name := range types[c.kind][c.meaning] {
			in := fmt.Sprintf(`{%q:[{"type":%q,"id":"i","name":"x",%s}]}`, list, name, c.fields)
			if got := relayFrom(t, api, false, strings.NewReader(in)); got.err != nil || len(got.Calls) != c.wantCalls {
				t.Errorf("%s has %d calls (%v), want %d", in, len(got.Calls), got.err, c.wantCalls)
			}
		}
	}
}
