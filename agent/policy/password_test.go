package policy

import (
	"encoding/json"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
)

func TestHasPassword_AtEachDepthOfQuoting(t *testing.T) {
	for text, want := range map[string]bool{
		`{"password":"\u043f\u0430"}`:               true,
		`{"password":"\\x"}`:                        true,
		`{"password":"\"x"}`:                        true,
		"{\"password\":\t\"x\"}":                    true,
		`{"password":482913}`:                       true,
		`{"db_pwd":"/x"}`:                           true,
		`{"CVC":"737"}`:                             true,
		`RuntimeError: {'password': "'x"}`:          true,
		`{'password': b'x'}`:                        true,
		`failed: Account(id=1, password='x')`:       true,
		`{"password":""}`:                           false,
		`{"password":null}`:                         false,
		`{"password":"\u2026"}`:                     false,
		`{"password":"****"}`:                       false,
		`{"password":{"type":"string"}}`:            false,
		`{"has_password":1}`:                        false,
		`{"PWD":"/home/ada","OLDPWD":"/"}`:          false,
		`{"cvv":"M","cvc_check":"pass"}`:            false,
		`{"prompt":"Enter the password: ","n":"x"}`: false,
	} {
		quoted := []byte(text)
		for range 3 {
			if got := hasPassword(quoted); got != want {
				t.Errorf("hasPassword(%s) = %v, want %v", quoted, got, want)
			}
			quoted = homefile.Marshal(map[string]string{"text": string(quoted)})
		}
	}
}

func TestMaskPasswords_InQuotedJSON(t *testing.T) {
	for text, want := range map[string]string{
		`{"body":"{\"cvc\": 737, \"password\": \"a\\\"b\", \"amount\": 5}"}`: `{"body":"{\"cvc\": \"\\u2026\", ` +
			`\"password\": \"\\u2026\", \"amount\": 5}"}`,
		`{"note":"caf\u00e9 \"password\"","n":1.50}`: `{"note":"caf\u00e9 \"password\"","n":1.50}`,
	} {
		if got := string(maskPasswords([]byte(text))); got != want {
			t.Errorf("maskPasswords(%s) = %s, want %s", text, got, want)
		}
	}
}

func FuzzMaskPasswords_KeepsJSONValid(f *testing.F) {
	f.Add([]byte(`{"cvv":1e3,"body":"{\"password\":\"x\",\"text\":\"{\\\"pwd\\\":7}\"}"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		hasPassword(text)
		if masked := maskPasswords(text); json.Valid(text) && !json.Valid(masked) {
			t.Errorf("%s is masked as %s, which is not JSON", text, masked)
		}
	})
}
