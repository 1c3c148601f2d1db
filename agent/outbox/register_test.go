package outbox

import (
	"context"
	"errors"
	"io/fs"
	"testing"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/pci"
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
