package auth

import (
	"errors"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestResolver_ForgedKeyTokenProvesNoKey(t *testing.T) {
	directory := singleTokenDirectory{revoked: true} // so that it identifies nobody
	key := fsmtest.Key("ada")
	for isGenuine, signer := range map[bool]pci.Signer{true: key, false: fsmtest.Impostor(key)} {
		p := directory.resolve(t, Request{Token: check.Must(wire.KeyToken(signer, "", time.Now().Add(time.Hour)))})
		if got := p.Key(); (got != nil) != isGenuine || isGenuine && *got != key.Public() {
			t.Errorf("genuine: %t: the token proves the key %v", isGenuine, got)
		}

		// A genuine key token authenticates its sender, but gives no role.
		denied, ok := errors.AsType[*DeniedError](p.Authorize(t.Context(), Reader))
		if !ok || denied.Unauthenticated == isGenuine {
			t.Errorf("genuine: %t: got the refusal %#v, want only a forged token to be unauthenticated", isGenuine, denied)
		}
	}
}
