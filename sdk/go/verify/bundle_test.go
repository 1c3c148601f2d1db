package verify_test

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// A child can imitate the names of its parent's federation, regions and agents.
func TestTrust_RejectsChildEntryAsOwn(t *testing.T) {
	parent := fsmtest.New(1, 1)
	child := fsmtest.NewChild("twin", 1, fsmtest.Later(3), func(d *federation.Document) {
		d.Name = parent.Document.Name
	})
	r := testregion.New(t, child.Federation, "a")
	_, active := r.Session("alice", "s1")
	text, err := testregion.Anchor(t, parent, child, r.Bundle(r.Seal(), active.Index, "")).Marshal()
	trust, err2 := verify.NewTrust(parent.Document.Canonical(), "")
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	if v, err := trust.Verify(text); !errors.Is(err, certificate.ErrInvalid) || v.Valid() || v.Entry != nil {
		t.Errorf("Verify returned the entry %v: %v", v.Entry, err)
	}
	if v, err := trust.VerifyOf(text, "test/a > twin > test/a"); err != nil || v.Entry == nil {
		t.Errorf("VerifyOf returned the path %q: %v", v.Path, err)
	}

	for _, doc := range []*federation.Document{parent.Document, child.Document} {
		if version, _ := verify.DocumentVersion(text, doc); version != doc.Version {
			t.Errorf("the bundle names version %d, want %d", version, doc.Version)
		}
	}
}

func TestTrust_RejectsInvalidDocumentsAndBundles(t *testing.T) {
	doc := fsmtest.New(1, 1).Document
	t1, err := verify.NewTrust(doc.Canonical(), "")
	if err != nil {
		t.Fatal(err)
	}
	if t2, err := verify.NewTrust(doc.Canonical(), t1.Digest()); err != nil || t2.Digest() != t1.Digest() {
		t.Errorf("with its own digest: %v", err)
	}

	for _, c := range []struct{ text, digest string }{
		{string(doc.Canonical()), "ab"},
		{string(doc.Canonical()), t1.Digest()[1:] + "0"},
		{"", ""},
		{"{}", ""},
	} {
		if _, err := verify.NewTrust([]byte(c.text), c.digest); !errors.Is(err, verify.ErrDocument) {
			t.Errorf("digest %q: %v", c.digest, err)
		}
	}

	for _, text := range []string{"", "{}", "null", "\xff"} {
		if v, err := t1.Verify([]byte(text)); !errors.Is(err, certificate.ErrInvalid) || v == nil || v.Valid() {
			t.Errorf("bundle %q: %v", text, err)
		}
	}
}

func TestTrust_RejectsForgedCertificate(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	_, active := r.Session("alice", "s1")
	bundle := r.Bundle(r.Seal(), active.Index, "")
	trust := check.Must(verify.NewTrust(r.Document().Canonical(), ""))
	check.Must(trust.Verify(check.Must(bundle.Marshal())))

	bundle.Certificate = fsmtest.ForgeNote(bundle.Certificate)
	if report, err := trust.Verify(check.Must(bundle.Marshal())); !errors.Is(err, certificate.ErrInvalid) || report.Entry != nil {
		t.Errorf("Verify returns the entry %v and %v, want none and ErrInvalid", report.Entry, err)
	}
}

func TestCheckEvidence_RejectsForgedCheckpoint(t *testing.T) {
	fed := fsmtest.New(2, 1)
	first := checkpoint.OriginNote(fed.Certificate("b", 7, merkle.Hash{1}, 1000))
	second := checkpoint.OriginNote(fed.Certificate("b", 7, merkle.Hash{2}, 1000))

	for want, note := range map[error][]byte{nil: second, certificate.ErrInvalid: fsmtest.ForgeNote(second)} {
		evidence := check.Must((&checkpoint.Evidence{First: first, Second: note}).Marshal())
		file := check.Must(json.Marshal(map[string]any{"region": "b", "evidence": evidence}))
		if _, proves, err := verify.CheckEvidence(file, fed.Document); !errors.Is(err, want) || (proves != "") != (want == nil) {
			t.Errorf("the evidence proves %q (%v), want the error %v", proves, err, want)
		}
	}
}

// FuzzCheckEvidence: nothing convicts a region that has signed nothing.
func FuzzCheckEvidence(f *testing.F) {
	doc := fsmtest.New(2, 1).Document
	for _, seed := range []string{
		`{"region":"b","evidence":"AQ=="}`, `{"region":"z","evidence":""}`, `{"evidence":"AQ=="}`, `{}`,
	} {
		f.Add([]byte(seed))
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		if region, proves, err := verify.CheckEvidence(text, doc); proves != "" || region != "" && !errors.Is(err, certificate.ErrInvalid) {
			t.Errorf("%s proves %q against %q, %v", text, proves, region, err)
		}
	})
}
