package certificate_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/certificate"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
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
	region.Keeps = federation.Kept{Entries: keeps}
	return next
}

func TestEarlierCertificatesCountOnlyWithPresentKeys(t *testing.T) {
	const size = 7
	one, two, four := fsmtest.New(1, 1), fsmtest.New(2, 1), fsmtest.New(4, 1)
	without := func(name string) *fsmtest.Federation {
		return four.Next(func(d *federation.Document) { d.RemoveRegion(name) })
	}
	certify := func(fed *fsmtest.Federation) []byte { return testregion.Certify(t, fed, statement(fed, "a", size)) }

	// Region a signs under version 1 with the key that it got later.
	backdated := sign(t, rekeyed(two, "a"), statement(two, "a", size))
	repeated := certify(one)
	repeated = slices.Concat(repeated, repeated[len(statement(one, "a", size).Body())+1:])

	for _, c := range []struct {
		what     string
		note     []byte // of region a; with four regions, b and c have cosigned
		latest   *fsmtest.Federation
		voter    string
		lastVote int64
		trusted  bool
	}{
		{"the same keys", certify(four), four.Next(fsmtest.Stricter), "", 0, true},
		{"a reader, after new keys", certify(four), rekeyed(four, "d"), "", 0, false},
		{"a voter, after new keys of a signer", certify(four), rekeyed(four, "b"), "d", 1, true},
		{"a voter that has voted since", certify(four), rekeyed(four, "b"), "d", 2, false},
		{"a voter, after new keys of two signers", certify(four), rekeyed(rekeyed(four, "b"), "c"), "d", 1, false},
		{"a voter that was away while a signer left", certify(four), without("b"), "d", 1, true},
		{"a voter that has left", certify(four), without("d"), "d", 1, false},
		{"an origin that has left", certify(four), without("a"), "d", 1, false},
		{"the second region", certify(one), joined(one), "b", 0, true},
		{"the second region, after its first vote", certify(one), joined(one), "b", 2, false},
		{"the second region, after its own new keys", certify(one), rekeyed(joined(one), "b"), "b", 2, false},
		{"the second region, after new keys of the origin", backdated, rekeyed(two, "a"), "b", 1, false},
		{"the third region", certify(two), joined(two), "c", 0, true},
		{"the third region, from the founder alone", certify(one), joined(joined(one)), "c", 0, false},
		{"the third region, from the founder twice", repeated, joined(joined(one)), "c", 0, false},
		{"the fourth region, from the founder alone", certify(one), joined(joined(joined(one))), "d", 0, false},
		{"a readmitted origin that keeps the entries", certify(four), readmitted(four, "a", size), "d", 1, true},
		{"a readmitted origin that keeps fewer", certify(four), readmitted(four, "a", size-1), "d", 1, false},
	} {
		client := certificate.NewClient(c.latest.Document)
		client.ForVote(c.voter, c.lastVote, func(*checkpoint.Checkpoint) []federation.Endorsement { return nil })

		_, err := client.Verify(c.note)
		if (err == nil) != c.trusted || err != nil && !errors.Is(err, certificate.ErrRetired) {
			t.Errorf("%s: got %v, want it trusted: %t, or else ErrRetired", c.what, err, c.trusted)
		}
	}
}

// TestVouchersReplaceRetiredSigners: of the signers a, b and c of a certificate, only a still has its key.
func TestVouchersReplaceRetiredSigners(t *testing.T) {
	first := fsmtest.New(4, 1)
	latest := rekeyed(rekeyed(first, "b"), "c")
	point := statement(first, "a", 7)
	voucher := func(keys *fsmtest.Federation, region string, of *checkpoint.Checkpoint) federation.Endorsement {
		signature := fsmtest.Sign(keys.Cosign[region], certificate.VoucherText(of))
		return federation.Endorsement{Region: region, Signature: signature}
	}

	for _, c := range []struct {
		what    string
		voucher federation.Endorsement
		trusted bool
	}{
		{"another region", voucher(latest, "b", point), true},
		{"a retired key", voucher(first, "b", point), false},
		{"the origin again", voucher(latest, "a", point), false},
		{"another checkpoint", voucher(latest, "b", statement(first, "a", 8)), false},
		{"an unknown region", federation.Endorsement{Region: "z"}, false},
	} {
		client := certificate.NewClient(latest.Document)
		client.ForVote("d", 1, func(*checkpoint.Checkpoint) []federation.Endorsement {
			return []federation.Endorsement{c.voucher, c.voucher}
		})

		if _, err := client.Verify(testregion.Certify(t, first, point)); (err == nil) != c.trusted {
			t.Errorf("a voucher of %s: got %v, want it trusted: %t", c.what, err, c.trusted)
		}
	}
}

func FuzzAdopt(f *testing.F) {
	was := fsmtest.New(1, 1)
	next := was.Next(fsmtest.Stricter)
	proof := was.Operator("a", testregion.Start).Sign(action.FederationAdopt, next.Adopts(), "")
	f.Add((&fsm.Adoption{Document: next.Document.Canonical(), Proof: proof}).AppendCanonical(nil))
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
