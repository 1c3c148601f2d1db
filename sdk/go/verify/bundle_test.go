package verify_test

import (
	"encoding/json"
	"errors"
	"strings"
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

	report, err := trust.Verify(text)
	check.ErrorIs(t, err, certificate.ErrInvalid)
	check.Equal(t, report.Valid(), false)
	check.Equal(t, report.Entry, nil)

	report, err = trust.VerifyOf(text, "test/a > twin > test/a")
	check.NoError(t, err)
	if report.Entry == nil {
		t.Errorf("VerifyOf returned no entry for the path %q", report.Path)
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
	t2, err := verify.NewTrust(doc.Canonical(), t1.Digest())
	check.NoError(t, err)
	check.Equal(t, t2.Digest(), t1.Digest())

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
		t.Run(text, func(t *testing.T) {
			report, err := t1.Verify([]byte(text))
			check.ErrorIs(t, err, certificate.ErrInvalid)
			if report == nil {
				t.Fatal("Verify returned no report")
			}
			check.Equal(t, report.Valid(), false)
		})
	}
}

func TestTrust_RejectsForgedCertificate(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	_, active := r.Session("alice", "s1")
	bundle := r.Bundle(r.Seal(), active.Index, "")
	trust := check.Must(verify.NewTrust(r.Document().Canonical(), ""))
	check.Must(trust.Verify(check.Must(bundle.Marshal())))

	bundle.Certificate = fsmtest.ForgeNote(bundle.Certificate)
	report, err := trust.Verify(check.Must(bundle.Marshal()))
	check.ErrorIs(t, err, certificate.ErrInvalid)
	check.Equal(t, report.Entry, nil)
}

func TestCheckEvidence_RejectsForgedCheckpoint(t *testing.T) {
	fed := fsmtest.New(2, 1)
	first := checkpoint.OriginNote(fed.Certificate("b", 7, merkle.Hash{1}, 1000))
	second := checkpoint.OriginNote(fed.Certificate("b", 7, merkle.Hash{2}, 1000))

	for want, note := range map[error][]byte{nil: second, certificate.ErrInvalid: fsmtest.ForgeNote(second)} {
		evidence := check.Must((&checkpoint.Evidence{First: first, Second: note}).Marshal())
		file := check.Must(json.Marshal(map[string]any{"region": "b", "evidence": evidence}))
		_, proves, err := verify.CheckEvidence(file, fed.Document)
		check.ErrorIs(t, err, want)
		if (proves != "") != (want == nil) {
			t.Errorf("the evidence proves %q with the error %v, want exactly one of them", proves, err)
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
		region, proves, err := verify.CheckEvidence(text, doc)
		check.Equal(t, proves, "")
		if region != "" {
			check.ErrorIs(t, err, certificate.ErrInvalid)
		}
	})
}

func TestEarlierDocument_RejectsOtherPredecessor(t *testing.T) {
	first := fsmtest.New(1, 1)
	second := first.Next(fsmtest.Stricter).Document
	earlierIfServed := func(served *federation.Document) error {
		_, err := verify.EarlierDocument(second, 1, func(int64) (*federation.Document, error) { return served, nil })
		return err
	}

	check.NoError(t, earlierIfServed(first.Document))
	check.ErrorIs(t, earlierIfServed(fsmtest.New(2, 1).Document), verify.ErrDocument)
}

func TestDocumentVersion_IgnoresOtherFederation(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1), "a")
	bundle := check.Must(r.Bundle(r.Seal(), 0, "").Marshal())

	_, known := verify.DocumentVersion(bundle, r.Fed.Next(fsmtest.Stricter).Document)
	check.Equal(t, known, true)

	other := fsmtest.New(1, 1, func(d *federation.Document) { d.Name = "other" })
	_, known = verify.DocumentVersion(bundle, other.Document)
	check.Equal(t, known, false)
}

func TestCheckEvidence_RejectsUnknownRegion(t *testing.T) {
	_, _, err := verify.CheckEvidence([]byte(`{"region":"z","evidence":"AQ=="}`), fsmtest.New(2, 1).Document)
	check.ErrorIs(t, err, certificate.ErrInvalid)
	if !strings.Contains(err.Error(), "unknown region") {
		t.Errorf("got %v, want an error about the region", err)
	}
}
