package certificate_test

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"maps"
	"testing"

	"filippo.io/torchwood"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/testregion"
)

// nowSeconds is the time at which regions cosign in these tests.
const nowSeconds = testregion.CosignSeconds

// newCheckpoint returns a checkpoint of a region's ledger with size entries.
func newCheckpoint(fed *fsmtest.Federation, region string, size int64) *checkpoint.Checkpoint {
	return &checkpoint.Checkpoint{
		OriginLine: checkpoint.OriginLine(fed.Document.Name, region), Size: size, Root: [32]byte{1}, State: [32]byte{2},
		TimeMillis: testregion.GenesisMillis, Document: fed.Document.Version, DocumentDigest: fed.Document.Digest(),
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

func signCheckpoint(t testing.TB, fed *fsmtest.Federation, c *checkpoint.Checkpoint) []byte {
	t.Helper()
	return must[[]byte](t)(checkpoint.Sign(c, fed.LogKeys[c.Region()]))
}

func cosignCheckpoint(t testing.TB, fed *fsmtest.Federation, c *checkpoint.Checkpoint, region string) []byte {
	t.Helper()
	return must[[]byte](t)(certificate.Cosign(c.Body(), region, fed.Cosign[region], nowSeconds))
}

// withNextVersion returns the document with the next version number.
func withNextVersion(doc *federation.Document) *federation.Document {
	next := *doc
	next.Version++
	return &next
}

// bundleFixture is a region with two sessions, and a bundle with the last entry and the state of one of them.
type bundleFixture struct {
	*testregion.Region
	unsigned *entry.UnsignedCheckpoint
	index    int64  // of the entry in the bundle
	head     string // of the session after that entry
	bundle   *certificate.Bundle
}

// marshalWith encodes a copy of the bundle after applying change, which may be nil.
func (fx *bundleFixture) marshalWith(t testing.TB, change func(*certificate.Bundle)) []byte {
	t.Helper()
	b, state := *fx.bundle, *fx.bundle.State
	b.State = &state
	b.Entry.Path = append([]merkle.Hash{}, b.Entry.Path...)
	if change != nil {
		change(&b)
	}
	return must[[]byte](t)(b.Marshal())
}

func newBundleFixture(t testing.TB) *bundleFixture {
	t.Helper()
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	_, last := r.Session("alice", "s1")
	r.Session("bob", "s2")
	unsigned := r.Seal()
	return &bundleFixture{r, unsigned, last.Index, last.Head, r.Bundle(unsigned, last.Index, "s1")}
}

// The forged trees are in test/testdata/vectors/bundles.json, which all three verifiers read.

// newAnchoredBundle returns a bundle that is anchored through a tree of federations, and the root's document. leaf and
// parents are the numbers of regions at each level, from the leaf up.
func newAnchoredBundle(t testing.TB, leaf int, parents ...int) (*certificate.Bundle, *federation.Document) {
	child := fsmtest.NewChild("c0", leaf)
	r := testregion.New(t, child.Federation, "a")
	_, active := r.Session("alice", "s1")
	b := r.Bundle(r.Seal(), active.Index, "")
	for i, regions := range parents {
		parent := fsmtest.NewChild(fmt.Sprint("c", i+1), regions)
		b, child = testregion.Anchor(t, parent.Federation, child, b), parent
	}
	return b, child.Document
}

// newQuorumAdoption returns the adoption of next's document with commit votes from the given regions of fed.
func newQuorumAdoption(fed, next *fsmtest.Federation, regions ...string) entry.Adoption {
	v := federation.Vote{Version: next.Document.Version, Round: 1, Commit: true, Digest: next.Document.Digest()}
	a := entry.Adoption{
		Version:  v.Version,
		Document: next.Document.Canonical(),
		Decision: &federation.Decision{Version: v.Version, Round: 1, Digest: v.Digest},
	}

	for _, name := range regions {
		a.Decision.Endorsements = append(a.Decision.Endorsements, federation.Endorsement{
			Region:    name,
			Signature: fsmtest.Sign(fed.Cosign[name], fed.Document.VoteText(v)),
		})
	}

	return a
}

// referenceCosignLine returns a cosignature line at the given time, built without the package under test.
func referenceCosignLine(v *torchwood.CosignatureVerifier, key *pci.PrivateKey, body []byte, at uint64) []byte {
	sig := fsmtest.Sign(key, append(fmt.Appendf(nil, "cosignature/v1\ntime %d\n", at), body...))
	raw := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, v.KeyHash()), at)
	return fmt.Appendf(nil, "— %s %s\n", v.Name(), base64.StdEncoding.EncodeToString(append(raw, sig[:]...)))
}

// withNewRegion returns the next version, which has one more region.
func withNewRegion(fed *fsmtest.Federation) *fsmtest.Federation {
	larger := fsmtest.New(len(fed.Document.Regions)+1, 1)
	larger.Document = fed.Next(func(d *federation.Document) {
		newcomer := larger.Document.Regions[len(d.Regions)]
		newcomer.Generation = d.Version
		d.Regions = append(d.Regions, newcomer)
	}).Document
	return larger
}

// withNewKeys returns the next version, in which a region has new keys.
func withNewKeys(fed *fsmtest.Federation, name string) *fsmtest.Federation {
	log, cosign := fsmtest.Key(name+"-new-log"), fsmtest.Key(name+"-new-cosign")
	next := fed.Next(func(d *federation.Document) {
		region, _ := d.Region(name)
		d.SetKeys(region, log.Public(), cosign.Public())
	})

	next.LogKeys, next.Cosign = maps.Clone(fed.LogKeys), maps.Clone(fed.Cosign)
	next.LogKeys[name], next.Cosign[name] = log, cosign
	return next
}

// withReadmission returns the next version, in which a region starts a new generation with its first keeps entries.
func withReadmission(fed *fsmtest.Federation, name string, keeps int64) *fsmtest.Federation {
	next := withNewKeys(fed, name)
	region, _ := next.Document.Region(name)
	region.Generation = next.Document.Version
	region.FormerLogKeys = nil
	region.Keeps = federation.LedgerPrefix{Entries: keeps}
	return next
}

// withForgedProof returns an entry in which the signature of the proof is invalid.
func withForgedProof(t testing.TB, data []byte) []byte {
	t.Helper()
	e := must[*entry.Entry](t)(entry.Parse(data))
	e.Envelope = fsmtest.ForgeProof(e.Envelope)
	return e.AppendCanonical(nil)
}

// recertify replaces a bundle's certificate with one for a ledger that has the given entries, as a Byzantine quorum
// could. It updates their inclusion proofs.
func recertify(t testing.TB, fed *fsmtest.Federation, b *certificate.Bundle, entries ...*certificate.Included) {
	t.Helper()
	tree := fsmtest.Sparse{}
	for _, in := range entries {
		tree[in.Index] = in.Data
	}

	point := must[*checkpoint.Checkpoint](t)(checkpoint.ParseUnverified(b.Certificate))
	point.Root = tree.Root(point.Size)
	b.Certificate = testregion.Certify(t, fed, point)
	for _, in := range entries {
		in.Path = tree.Inclusion(in.Index, point.Size)
	}
}
