package auth

import (
	"errors"
	"log/slog"
	"net/http"
	"testing"
)

// singleTokenDirectory is a public region's directory with the token of an operator. It counts its lookups.
type singleTokenDirectory struct {
	revoked bool
	lookups int
}

func (*singleTokenDirectory) Login([32]byte) (Identity, error) { return Identity{}, ErrUnknown }
func (*singleTokenDirectory) OpenRegistration() bool           { return true }

func (d *singleTokenDirectory) Token(string) (Identity, error) {
	d.lookups++
	if d.revoked {
		return Identity{}, ErrEnded
	}
	return Identity{Name: "ada", Role: Operator}, nil
}

func (d *singleTokenDirectory) resolve(t *testing.T, request Request) *Principal {
	t.Helper()
	resolver := &Resolver{Directory: d, Log: slog.New(slog.DiscardHandler)}
	p, err := resolver.Resolve(request)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPrincipal_VerifiesTokenLazilyAndOnce(t *testing.T) {
	var directory singleTokenDirectory
	p := directory.resolve(t, Request{Token: "secret"})

	if err := p.Authorize(t.Context(), Agent); err != nil || directory.lookups != 0 || p.Has(Reader) {
		t.Errorf("a public route: %v after %d lookups, reader: %t; want no lookup and no role",
			err, directory.lookups, p.Has(Reader))
	}

	for _, role := range []Role{Reader, Operator} {
		if err := p.Authorize(t.Context(), role); err != nil || directory.lookups != 1 {
			t.Errorf("the role %v: %v after %d lookups, want nil after 1", role, err, directory.lookups)
		}
	}
}

// TestPrincipal_AuthorizeRechecksVerifiedToken: a token may be revoked between the header and the end of a slow body.
func TestPrincipal_AuthorizeRechecksVerifiedToken(t *testing.T) {
	var directory singleTokenDirectory
	p := directory.resolve(t, Request{Token: "secret"})
	if err := p.VerifyToken(t.Context()); err != nil || p.Account(t.Context()) != "token of ada" {
		t.Fatalf("a valid token: %v, and the account %q", err, p.Account(t.Context()))
	}

	directory.revoked = true
	if denied, ok := errors.AsType[*DeniedError](p.Authorize(t.Context(), Operator)); !ok || !denied.Unauthenticated {
		t.Errorf("a revoked token got %v, want a refusal as unauthenticated", denied)
	}
}

func TestPrincipal_DelegateGainsNoRole(t *testing.T) {
	var directory singleTokenDirectory
	key := [32]byte{1}
	p := directory.resolve(t, Request{
		Conn: Conn{Address: "192.0.2.1", Libp2p: true, PeerKey: &key}, Token: "secret", Method: http.MethodPost,
	})

	delegate := p.Delegate("/v1/entries", "")
	if delegate.Authorize(t.Context(), Operator) == nil || delegate.Key() != nil || delegate.Payer() != p {
		t.Errorf("the delegate of an agent is an operator: %t, and has the key %v", delegate.Has(Operator), delegate.Key())
	}

	if err := p.Authorize(t.Context(), Reader); err != nil || !p.Delegate("/v1/entries", "").Has(Reader) {
		t.Errorf("the delegate of a reader is no reader: %v", err)
	}
}
