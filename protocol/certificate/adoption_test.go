package certificate_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestVerifyBundle_FollowsLaterDocuments checks that a verifier with an earlier document can verify a bundle, because the bundle
// proves how the document changed.
func TestVerifyBundle_FollowsLaterDocuments(t *testing.T) {
	first := fsmtest.New(4, 1, fsmtest.OpenRegistration)
	second := first.Next(fsmtest.Stricter)
	third := second.Next(func(d *federation.Document) { d.Regions = d.Regions[:3] })
	r := testregion.New(t, third, "a")
	r.Session("alice", "s1")
	b := r.Bundle(r.Seal(), 1, "")
	base := func(fed *fsmtest.Federation) entry.Adoption {
		return entry.Adoption{Version: fed.Document.Version, Document: fed.Document.Canonical()}
	}
	chosen := []entry.Adoption{base(first), newQuorumAdoption(first, second, "a", "b", "c"), newQuorumAdoption(second, third, "a", "c", "d")}
	for _, c := range []struct {
		what      string
		documents []entry.Adoption
		first     string // what a verifier with the first document says; "": valid
		third     string
	}{
		{"both changes", chosen, "", ""},
		{"no documents", nil, "a different federation document", ""},
		{"the second change alone", []entry.Adoption{base(second), chosen[2]}, "a different federation document", ""},
		{"the active document alone", []entry.Adoption{base(third)}, "a different federation document", ""},
		{
			"too few signatures",
			[]entry.Adoption{base(first), newQuorumAdoption(first, second, "a", "b"), chosen[2]},
			"3 of 4 are required", "3 of 4 are required",
		},
		{"no signatures", []entry.Adoption{base(first), base(second), chosen[2]}, "have not signed", "have not signed"},
		{"signatures that nothing can verify", chosen[1:], "must not have signatures", "must not have signatures"},
		{"a change left out", []entry.Adoption{base(first), chosen[2]}, "not a valid successor to the previous", "not a valid successor to the previous"},
		{"too few documents", chosen[:2], "end at version 2", "end at version 2"},
	} {
		b.Documents = c.documents
		text, err := b.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		for with, want := range map[*federation.Document]string{first.Document: c.first, third.Document: c.third} {
			if err := certificate.VerifyBundle(text, with).Err(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%s, verified with version %d: %v, want %q", c.what, with.Version, err, want)
			}
		}
	}

	b.Documents = chosen
	other := first.Next(func(d *federation.Document) { d.Regions = d.Regions[:3] }).Document
	if text, err := b.Marshal(); err != nil {
		t.Fatal(err)
	} else if err := certificate.VerifyBundle(text, other).Err(); err == nil || !strings.Contains(err.Error(), "version 2 in the history differs") {
		t.Errorf("verified with a document that was not adopted: %v", err)
	}

	// In a federation of one region, operators adopt the document.
	one := fsmtest.New(1, 1, fsmtest.OpenRegistration, fsmtest.TwoOperators)
	next := one.Next(fsmtest.Stricter)
	r = testregion.New(t, next, "a")
	r.Session("alice", "s1")
	b = r.Bundle(r.Seal(), 1, "")
	for _, c := range []struct {
		sender, cosigner string
		valid            bool
	}{
		{"a-operator", "a-bob", true},
		{"a-recovery", "", true},
		{"a-operator", "", false},
		{"a-operator", "mallory", false},
		{"mallory", "a-bob", false},
	} {
		data := next.Adopts()
		if c.cosigner != "" {
			if err := one.Document.Cosign("a", action.FederationAdopt, data, &federation.Cosigners{}, fsmtest.Key(c.cosigner)); err != nil {
				t.Fatal(err)
			}
		}

		signer := one.Operator("a", testregion.GenesisMillis)
		signer.Key = fsmtest.Key(c.sender)
		b.Documents = []entry.Adoption{
			{Version: 1, Document: one.Document.Canonical()},
			{Version: 2, Document: next.Document.Canonical(), Proof: signer.Sign(action.FederationAdopt, data, "")},
		}
		text, err := b.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		if err := certificate.VerifyBundle(text, one.Document).Err(); (err == nil) != c.valid {
			t.Errorf("adopted by %s and %q: %v, want it valid: %v", c.sender, c.cosigner, err, c.valid)
		}
	}
}
