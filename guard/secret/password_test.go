package secret

import "testing"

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
