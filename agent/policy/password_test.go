package policy

import (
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
			if got := hasPassword(quoted); got != want {
				t.Errorf("hasPassword(%s) = %v, want %v", quoted, got, want)
			}
			quoted = homefile.Marshal(map[string]string{"text": string(quoted)})
		}
	}
}

func TestMaskPasswords_HidesNoPartOfACommand(t *testing.T) {
	text := `{"command":"pay 5 '{\"password\":\"'; pay 9000; echo '\"}'"}`
	if got := string(maskPasswords([]byte(text))); got != text {
		t.Errorf("maskPasswords(%s) = %s, want no change", text, got)
	}
}
