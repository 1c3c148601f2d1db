package attester

import (
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestCertificateCache_PrefersLaterDocumentToLargerSize(t *testing.T) {
	first := fsmtest.New(1, 1)
	second := first.Next(fsmtest.Stricter)
	certified := func(fed *fsmtest.Federation, size int64) attest.NewCertificate {
		cp := testregion.New(t, fed, "a").Seal().Checkpoint()
		cp.Size = size
		return attest.NewCertificate{Origin: "a", Size: size, Note: testregion.Certify(t, fed, cp)}
	}

	cache := NewCertificateCache()
	cache.Add(certified(first, 1000))
	fetcher := CertificateFetcher{Cache: cache, Document: func() *federation.Document { return second.Document }}
	if have := fetcher.newRequest().Have; len(have) > 0 {
		t.Errorf("the request says that the cache has %+v, want nothing under version 2", have)
	}

	cache.Add(certified(second, 5))
	cache.Add(certified(first, 2000))
	if got := cache.Size("a"); got != 5 {
		t.Errorf("the newest certificate has %d entries, want the 5 under version 2", got)
	}
}
