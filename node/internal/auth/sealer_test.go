package auth

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSealer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sealer{[]byte("k")}
		ada := Identity{Name: "ada", Role: Reader}
		text, err := s.seal(sealSession, ada, time.Minute)
		if err != nil {
			t.Fatal(err)
		}

		var id Identity
		if err := s.open(sealSession, text, &id); err != nil || id != ada {
			t.Errorf("open a sealed session: got %+v, %v, want the identity that was sealed", id, err)
		}

		other := sealer{[]byte("other")}
		if s.open(sealLogin, text, &id) == nil || other.open(sealSession, text, &id) == nil || s.open(sealSession, "x"+text, &id) == nil {
			t.Error("a session is valid for another purpose, with another key or after a change")
		}

		<-time.After(time.Minute)
		if s.open(sealSession, text, &id) == nil {
			t.Error("an expired session is valid")
		}
	})
}

// FuzzSealed checks that only sealed texts can be opened.
func FuzzSealed(f *testing.F) {
	s := sealer{[]byte("k")}
	forLogin, _ := s.seal(sealLogin, struct{}{}, time.Minute)
	f.Add(forLogin)
	f.Add("")
	f.Fuzz(func(t *testing.T, text string) {
		if s.open(sealSession, text, &struct{}{}) == nil {
			t.Errorf("%q is valid", text)
		}
	})
}
