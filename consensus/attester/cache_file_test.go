package attester

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// saveCertificate returns the file in which region b has saved a certificate of region a, and its size.
func saveCertificate(t testing.TB, fed *fsmtest.Federation) (path string, size int64) {
	t.Helper()
	region := testregion.New(t, fed, "a")
	region.Session("alice", "s1")
	unsigned := region.Seal()

	cache := NewCertificateCache()
	cache.Add(attest.NewCertificate{Origin: "a", Size: unsigned.Size, Note: region.Certify(unsigned)})

	path = filepath.Join(t.TempDir(), "certificates.json")
	check.NoError(t, cache.Save(path, "b"))
	return path, unsigned.Size
}

func TestCertificateCache_LoadsOnlyUnderCurrentKeys(t *testing.T) {
	fed := fsmtest.New(4, 1)
	path, size := saveCertificate(t, fed)

	same := NewCertificateCache()
	if err := same.Load(path, fed.Document); err != nil || same.Size("a") != size {
		t.Errorf("the loaded certificate covers %d entries (%v), want %d", same.Size("a"), err, size)
	}

	next := fed.Document.Next()
	next.BeginGeneration("a", fsmtest.Key("new log key").Public(), fsmtest.Key("new cosign key").Public())
	later := NewCertificateCache()
	if err := later.Load(path, next); err != nil || later.Size("a") != 0 {
		t.Errorf("in a new generation, it covers %d entries (%v), want none", later.Size("a"), err)
	}
}

func TestCertificateCache_LoadsNoBadSignature(t *testing.T) {
	fed := fsmtest.New(4, 1)
	saved := NewCertificateCache()
	saved.Add(attest.NewCertificate{Origin: "a", Size: 7, Note: fed.Certificate("a", 7, merkle.Hash{1}, 1000)})
	saved.Add(attest.NewCertificate{Origin: "c", Size: 7, Note: fsmtest.ForgeNote(fed.Certificate("c", 7, merkle.Hash{1}, 1000))})

	path := filepath.Join(t.TempDir(), "certificates.json")
	loaded := NewCertificateCache()
	check.NoError(t, saved.Save(path, "b"), loaded.Load(path, fed.Document))
	if valid, forged := loaded.Size("a"), loaded.Size("c"); valid != 7 || forged != 0 {
		t.Errorf("the valid certificate covers %d entries and the forged one %d, want 7 and 0", valid, forged)
	}
}

func FuzzSavedCertificates(f *testing.F) {
	fed := fsmtest.New(4, 1)
	path, _ := saveCertificate(f, fed)
	f.Add(check.Must(os.ReadFile(path)))

	f.Fuzz(func(t *testing.T, data []byte) {
		check.NoError(t, os.WriteFile(path, data, 0o600))

		cache := NewCertificateCache()
		_ = cache.Load(path, fed.Document) // most inputs are not JSON
		for region, cert := range cache.latest {
			if _, err := certificate.VerifyKeys(cert.Note, fed.Document, region); err != nil {
				t.Errorf("an invalid certificate of %q was loaded: %v", region, err)
			}
		}
	})
}
