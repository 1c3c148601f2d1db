package secret

import (
	"strings"
	"testing"
)

func TestOwnMatches_HintsCoverEverySecretName(t *testing.T) {
	const words = "secret password api_key apikey api-key access_key accountkey private_key auth_token access_token"
	value := strings.Repeat("q7Zp2Lm9Xv4Rb8Nc", 2)

	for word := range strings.FieldsSeq(words + " " + strings.ToUpper(words) + " SecRet api_\u212aey") {
		longest := word + strings.Repeat("x", nameReachBytes-len(word))
		for _, name := range []string{word + "=", `{"a":1,"my` + word + `":"`, "a:b " + longest + ": "} {
			if found := ownMatches(name+value, false); len(found) != 1 || found[0].Start != len(name) {
				t.Errorf("after %q, found %v, want the value", name, found)
			}
		}
	}
}
