package policy

import (
	"bytes"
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
		`{"password": "swordfi...`:                  true,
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
			if got := hasPassword(quoted, quotingDepthMax); got != want {
				t.Errorf("hasPassword(%s) = %v, want %v", quoted, got, want)
			}
			quoted = homefile.Marshal(map[string]string{"text": string(quoted)})
		}
	}
}

func quote(text string, levels int) []byte {
	for range levels {
		text = string(homefile.Marshal(map[string]string{"body": text}))
	}
	return []byte(text)
}

func TestHasPassword_AssumesOnePastTheDepthLimit(t *testing.T) {
	for levels, want := range map[int]bool{quotingDepthMax: false, quotingDepthMax + 1: true} {
		if got := hasPassword(quote("reset the password", levels), quotingDepthMax); got != want {
			t.Errorf("at %d levels, hasPassword = %v, want %v", levels, got, want)
		}
	}
}

func TestMaskPasswords_InQuotedJSON(t *testing.T) {
	for levels := 1; levels <= quotingDepthMax; levels++ {
		masked := maskPasswords(quote(`{"cvc": 737, "db_password": "$(a \"quokka\")", "amount": 9000}`, levels))
		for word, want := range map[string]int{"737": 0, "quokka": 0, "9000": 1, "NOT SHOWN": 1} {
			if got := bytes.Count(masked, []byte(word)); got != want {
				t.Errorf("%s has %q %d times, want %d", masked, word, got, want)
			}
		}
	}
}

func TestMaskPasswords_LeavesCommandsBatchesAndNames(t *testing.T) {
	for _, text := range []string{
		`{"command":"pay 5 '{\"password\":\"'; pay 9000; echo '\"}'"}`,
		`{"batch":"bob,5,\"new password\":\"\neve,9000,\"rent\""}`,
		`{"{\"cvc\":\"1\"}":1,"{\"cvc\":\"2\"}" :2}`,
		`{"body":"{\"note\": \"caf\u00e9 password\", \"n\": 1.50}"}`,
	} {
		if got := string(maskPasswords([]byte(text))); got != text {
			t.Errorf("maskPasswords(%s) = %s, want no change", text, got)
		}
	}
}

func FuzzMaskPasswords_KeepsInputValid(f *testing.F) {
	f.Add([]byte(`{"cvv":1e3,"body":"{\"password\":\"x\",\"text\":\"{\\\"pwd\\\":7}\"}","{\"cvc\":1}":1}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		hasPassword(text, quotingDepthMax)
		if _, err := ParseInput(text); err != nil {
			return
		}
		if _, err := ParseInput(maskPasswords(text)); err != nil {
			t.Errorf("%s is masked as %s: %v", text, maskPasswords(text), err)
		}
	})
}
