package certificate_test

import (
	"fmt"
	"maps"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// joined returns the next version, which has one more region.
func joined(fed *fsmtest.Federation) *fsmtest.Federation {
	larger := fsmtest.New(len(fed.Document.Regions)+1, 1)
	larger.Document = fed.Next(func(d *federation.Document) {
		newcomer := larger.Document.Regions[len(d.Regions)]
		newcomer.Generation = d.Version
		d.Regions = append(d.Regions, newcomer)
	}).Document
	return larger
}

// rekeyed returns the next version, in which a region has new keys.
func rekeyed(fed *fsmtest.Federation, name string) *fsmtest.Federation {
	log, cosign := fsmtest.Key(name+"-new-log"), fsmtest.Key(name+"-new-cosign")
	next := fed.Next(func(d *federation.Document) {
		region, _ := d.Region(name)
		d.SetKeys(region, log.Public(), cosign.Public())
	})

	next.LogKeys, next.Cosign = maps.Clone(fed.LogKeys), maps.Clone(fed.Cosign)
	next.LogKeys[name], next.Cosign[name] = log, cosign
	return next
}

// readmitted returns the next version, in which a region begins a generation with some of its entries.
func readmitted(fed *fsmtest.Federation, name string, keeps int64) *fsmtest.Federation {
	next := rekeyed(fed, name)
	region, _ := next.Document.Region(name)
	region.Generation = next.Document.Version
	region.FormerLogKeys = nil
	region.Keeps = federation.LedgerPrefix{Entries: keeps}
	return next
}

func FuzzAdopt(f *testing.F) {
	was := fsmtest.New(1, 1)
	next := was.Next(fsmtest.Stricter)
	proof := was.Operator("a", testregion.Start).Sign(action.FederationAdopt, next.Adopts(), "")
	f.Add((&entry.Adoption{Document: next.Document.Canonical(), Proof: proof}).AppendCanonical(nil))
	f.Add(fmt.Appendf(nil, `{"document":%s}`, next.Document.Canonical()))
	f.Add([]byte(`[]`))

	f.Fuzz(func(t *testing.T, text []byte) {
		client := certificate.NewClient(was.Document)
		adoption, err := certificate.ParseAdoption(text)
		if err == nil {
			err = client.Adopt(adoption)
		}

		want := was.Document
		if err == nil {
			want = next.Document
		}
		if client.Latest().Digest() != want.Digest() {
			t.Errorf("the client trusts a document that nobody signed, after %s (%v)", text, err)
		}
	})
}
