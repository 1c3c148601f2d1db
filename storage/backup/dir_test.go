package backup

import (
	"encoding/json"
	"errors"
	"os"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestBundle_RejectsForgedCertificate(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	r.Enroll("alice", "acme")
	dir := writeArchive(t, r)
	check.Must(dir.Bundle(t.Context(), "1"))

	check.NoError(t, replaceFile(dir.path(checkpointName), fsmtest.ForgeNote(check.Must(dir.Checkpoint(t.Context())))))
	if bundle, err := dir.Bundle(t.Context(), "1"); bundle != nil || !errors.Is(err, certificate.ErrCertificate) {
		t.Errorf("got a bundle of %d bytes and %v, want none and an invalid certificate", len(bundle), err)
	}
}

func TestBundle_RejectsIndexOutsideBackup(t *testing.T) {
	dir := writeArchive(t, testregion.NewShortHistory(t, "a"))
	for _, id := range []string{"-1", "1"} {
		_, err := dir.Bundle(t.Context(), id)
		check.ErrorIs(t, err, wire.ErrNotFound)
	}
}

func TestCertificates_ContinueOnNewPage(t *testing.T) {
	dir, full := Dir(t.TempDir()), wire.Certificates{}
	for size := range int64(wire.CertificatesMax) {
		full.Certificates = append(full.Certificates, wire.Certificate{Size: size + 1})
	}
	latest := wire.Certificate{Size: wire.CertificatesMax + 1, Note: "latest"}
	check.NoError(t, replaceFile(dir.path(certificatesName, certificateFile(0)), check.Must(json.Marshal(full))),
		dir.addCertificate(latest), replaceFile(dir.path(checkpointName), []byte(latest.Note)))

	if got := check.Must(dir.Certificates(t.Context(), wire.CertificatesMax, 10)).Certificates; len(got) != 1 || got[0] != latest {
		t.Errorf("got %v, want only %v", got, latest)
	}
	check.NoError(t, dir.checkCertificates(t.Context(), latest.Size))

	check.NoError(t, os.Remove(dir.path(certificatesName, certificateFile(0))))
	if err := dir.checkCertificates(t.Context(), latest.Size); err == nil || len(check.Must(dir.certificatePages())) != 1 {
		t.Errorf("without the first of two pages: got %v, want that certificates are missing", err)
	}
}
