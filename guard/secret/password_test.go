package secret

import (
	"encoding/json"
	"testing"
)

func TestFindPassword(t *testing.T) {
	for text, want := range map[string]string{
		`{"password":"hunter2"}`:                   "password",
		`{"users":[{"newPassWord" : "x"}]}`:        "newPassWord",
		`{"WALLET_PASSPHRASE":"open \"sesame\""}`:  "WALLET_PASSPHRASE",
		`{"passwd":"x","db_password":"y"}`:         "db_password",
		`{"password":"…"}`:                         "",
		`{"password":"\u2026"}`:                    "",
		`{"password":"..."}`:                       "",
		`{"password":"********"}`:                  "",
		`{"password":""}`:                          "",
		`{"password":"$DB_PASSWORD"}`:              "",
		`{"reset_password":true}`:                  "",
		`{"requires_password":"No"}`:               "",
		`{"password_file":"/run/secrets/db"}`:      "",
		`{"pwd":"/home/ada"}`:                      "",
		`{"query":"how do I change my password?"}`: "",
	} {
		if got := FindPassword(text); got != want {
			t.Errorf("FindPassword(%s) = %q, want %q", text, got, want)
		}
	}
}

// Otherwise a node would refuse what a guard sends.
func FuzzFindPassword_FindsNothingAfterMasking(f *testing.F) {
	for _, value := range []string{"hunter2", "$DB_PASSWORD", "${dbPassw0rd2}", "${dbPassw0rd2:-}", "$X9F3KQZ7LMX2VRB9"} {
		f.Add("db_password", value)
	}
	f.Fuzz(func(t *testing.T, name, value string) {
		masked, _ := json.Marshal(MaskValue(map[string]any{name: value}))
		if FindPassword(string(masked)) != "" {
			t.Errorf("%q is masked as %s, which has a password", value, masked)
		}
	})
}
