package secret

import "testing"

func TestHasPassword(t *testing.T) {
	for text, want := range map[string]bool{
		`{"password":"hunter2"}`:                   true,
		`{"users":[{"newPassWord" : "x"}]}`:        true,
		`{"WALLET_PASSPHRASE":"open \"sesame\""}`:  true,
		`{"passwd":"x"}`:                           true,
		`{"password":"…"}`:                         false,
		`{"password":"\u2026"}`:                    false,
		`{"password":""}`:                          false,
		`{"password":"$DB_PASSWORD"}`:              false,
		`{"reset_password":true}`:                  false,
		`{"password_file":"/run/secrets/db"}`:      false,
		`{"pwd":"/home/ada"}`:                      false,
		`{"query":"how do I change my password?"}`: false,
	} {
		if got := HasPassword(text); got != want {
			t.Errorf("HasPassword(%s) = %v, want %v", text, got, want)
		}
	}
}
