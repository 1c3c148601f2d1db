package certificate_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// nowSeconds is the time at which regions cosign in these tests.
const nowSeconds = testregion.CosignSeconds

// statement returns a checkpoint of a region's ledger with size entries.
func statement(fed *fsmtest.Federation, region string, size int64) *checkpoint.Checkpoint {
	return &checkpoint.Checkpoint{
		Origin: checkpoint.Origin(fed.Document.Name, region), Size: size, Root: [32]byte{1}, State: [32]byte{2},
		TimeMillis: testregion.Start, Document: fed.Document.Version, DocumentDigest: fed.Document.Digest(),
	}
}

func must[T any](t testing.TB) func(v T, err error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func sign(t testing.TB, fed *fsmtest.Federation, c *checkpoint.Checkpoint) []byte {
	t.Helper()
	return must[[]byte](t)(checkpoint.Sign(c, fed.LogKeys[c.Region()]))
}

func cosign(t testing.TB, fed *fsmtest.Federation, c *checkpoint.Checkpoint, region string) []byte {
	t.Helper()
	return must[[]byte](t)(certificate.Cosign(c.Body(), region, fed.Cosign[region], nowSeconds))
}

// raised returns the document with the next version number.
func raised(doc *federation.Document) *federation.Document {
	next := *doc
	next.Version++
	return &next
}
