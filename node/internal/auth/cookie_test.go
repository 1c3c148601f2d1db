package auth

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCookieCipher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := cookieCipher{[]byte("k")}
		ada := Identity{Name: "ada", Role: Reader}
		text, err := s.encrypt(purposeSession, ada, time.Minute)
		if err != nil {
			t.Fatal(err)
		}

		var id Identity
		if err := s.decrypt(purposeSession, text, &id); err != nil || id != ada {
			t.Errorf("decrypt a session: got %+v, %v, want the identity that was encrypted", id, err)
		}

		other := cookieCipher{[]byte("other")}
		if s.decrypt(purposeLogin, text, &id) == nil || other.decrypt(purposeSession, text, &id) == nil || s.decrypt(purposeSession, "x"+text, &id) == nil {
			t.Error("a session is valid for another purpose, with another key or after a change")
		}

		<-time.After(time.Minute)
		if s.decrypt(purposeSession, text, &id) == nil {
			t.Error("an expired session is valid")
		}
	})
}

// FuzzCookieCipher checks that only values which the cipher has encrypted can be decrypted.
func FuzzCookieCipher(f *testing.F) {
	s := cookieCipher{[]byte("k")}
	forLogin, _ := s.encrypt(purposeLogin, struct{}{}, time.Minute)
	f.Add(forLogin)
	f.Add("")
	f.Fuzz(func(t *testing.T, text string) {
		if s.decrypt(purposeSession, text, &struct{}{}) == nil {
			t.Errorf("%q is valid", text)
		}
	})
}
