package auth

import (
	"testing"
)

func TestRole_StringOfUnknownRole(t *testing.T) {
	for role, want := range map[Role]string{-1: "Role(-1)", Operator + 1: "Role(6)"} {
		if got := role.String(); got != want {
			t.Errorf("String returns %q, want %q", got, want)
		}
	}
}

func TestSSO_HasNoPublicHostWithoutCallback(t *testing.T) {
	if sso := (&SSO{provider: &provider{}}); sso.IsPublicHost("") {
		t.Error(`IsPublicHost("") returns true, want false`)
	}
}
