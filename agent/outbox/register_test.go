package outbox

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestOfferApprover_ReportsMissingKeyAndSilentRegion(t *testing.T) {
	o, key := newOutbox(t), pci.NewKeyFromSeed([32]byte{1})
	err := o.OfferApprover(t.Context(), key)
	check.ErrorIs(t, err, errNotRegistered, fs.ErrNotExist)

	// A region that does not respond has refused nothing.
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	check.NoError(t, key.Save(o.settings.Path(settings.TeamKeyFile(""))))
	err = o.OfferApprover(ended, key)
	check.ErrorIs(t, err, context.Canceled)
	if errors.Is(err, errNotRegistered) {
		t.Errorf("got %v, want only %v", err, context.Canceled)
	}
}

func TestRegisterAgent_ReplacesOnlyInactiveKeyOfAnotherHolder(t *testing.T) {
	registered := func(key string, inactive bool) fakeRegion {
		return fakeRegion{body: wire.Agent{AgentID: "bot", PublicKey: publicKeyOf(key), Inactive: inactive}}
	}
	unknown := fakeRegion{status: http.StatusNotFound, body: wire.Problem{Status: http.StatusNotFound}}

	for name, c := range map[string]struct {
		region     fakeRegion
		invitation string
		registers  bool
	}{
		"unknown":               {unknown, "invited", true},
		"another inactive key":  {registered("eve", true), "invited", true},
		"another active key":    {registered("eve", false), "invited", false},
		"own inactive key":      {registered("bot", true), "invited", false},
		"without an invitation": {unknown, "", false},
	} {
		t.Run(name, func(t *testing.T) {
			o := c.region.openOutbox(t, false)
			team := map[string]string{"invitation": c.invitation}
			check.NoError(t, homefile.WriteJSON(o.settings.Path(settings.FileTeam), team, false))
			region := o.Connect()
			defer region.Close()

			// The workstation has no key to sign with, so an attempt to register shows as an error.
			directErr := o.registerAgent(t.Context(), region, "bot")
			_, fetchErr := o.fetchRegistration(t.Context(), "bot")
			if c.registers {
				check.ErrorIs(t, directErr, errNotRegistered)
				check.ErrorIs(t, fetchErr, errNotRegistered)
			} else {
				check.NoError(t, directErr, fetchErr)
			}
		})
	}
}
