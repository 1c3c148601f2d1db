package backup

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestBundle_RejectsForgedCertificate(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	r.Enroll("alice", "acme")
	dir := writeArchive(t, r)
	check.Must(dir.Bundle(t.Context(), "1"))

	check.NoError(t, put(dir.path(checkpointName), fsmtest.ForgeNote(check.Must(dir.Checkpoint(t.Context())))))
	if bundle, err := dir.Bundle(t.Context(), "1"); bundle != nil || !errors.Is(err, certificate.ErrCertificate) {
		t.Errorf("got a bundle of %d bytes and %v, want none and an invalid certificate", len(bundle), err)
	}
}
