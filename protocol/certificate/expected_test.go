package certificate_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"filippo.io/torchwood"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestABundleIsValidOnlyForTheExpectedLedger(t *testing.T) {
	own, child := newTree(t, 1)
	anchored, parent := newTree(t, 1, 1)
	withDocuments := *anchored
	withDocuments.Documents = []entry.Adoption{{Version: 1, Document: parent.Canonical()}}

	for name, c := range map[string]struct {
		bundle            *certificate.Bundle
		trusted           *federation.Document
		expected, refusal string
	}{
		"an own entry":                             {own, child, "c0/a", ""},
		"an own entry of another region":           {own, child, "c0/b", "not in the expected one"},
		"an own entry with anchors":                {anchored, child, "", ""},
		"an own entry with the parent's documents": {&withDocuments, child, "", ""},
		"a child's entry":                          {anchored, parent, "c1/a > c0 > c0/a", ""},
		"a child's entry by default":               {anchored, parent, "", "a descendant of the trusted federation"},
		"a child's entry as the parent's":          {anchored, parent, "c1/a", "not in the expected one"},
	} {
		report := certificate.VerifyBundleOf(must[[]byte](t)(c.bundle.Marshal()), c.trusted, c.expected)
		if report.Valid() != (c.refusal == "") || !strings.Contains(fmt.Sprint(report.Err()), c.refusal) {
			t.Errorf("verify %s: got %v, want the refusal %q", name, report.Err(), c.refusal)
		}
	}
}

func TestAParentThatImitatesItsChildIsNotTheTrustedLevel(t *testing.T) {
	child := fsmtest.AsChild("child", fsmtest.New(1, 1))
	r := testregion.New(t, child.Federation, "a")
	parent := fsmtest.NewSeeded("imitator", 1, 1, func(d *federation.Document) { d.Name = child.Document.Name })
	bundle := testregion.Anchor(t, parent, child, r.Bundle(r.Seal(), 0, ""))

	report := certificate.VerifyBundle(must[[]byte](t)(bundle.Marshal()), child.Document.Next())
	if !report.Valid() || report.Above != 1 {
		t.Errorf("verify with the child's next document: got %v and %d levels above, want nil and 1", report.Err(), report.Above)
	}
}

func TestABundleIsAttestedOnlyIfValidAndCosignedAtEachLevel(t *testing.T) {
	const path = "c1/a > c0 > c0/a"
	for _, c := range []struct {
		childRegions, parentRegions int
		expected                    string
		want                        bool
	}{{2, 2, path, true}, {1, 2, path, false}, {2, 1, path, false}, {2, 2, "c1/a", false}} {
		bundle, root := newTree(t, c.childRegions, c.parentRegions)
		if got := certificate.VerifyBundleOf(must[[]byte](t)(bundle.Marshal()), root, c.expected).Attested(); got != c.want {
			t.Errorf("%+v: Attested returns %v", c, got)
		}
	}
}

func TestHeadsAndAttachmentsMustBelongToTheProof(t *testing.T) {
	k := newKept(t)
	otherHead := bytes.Replace(k.bundle.Entry.Data, []byte(k.head), bytes.Repeat([]byte("1"), 64), 1)
	tree := fsmtest.Sparse{k.index: otherHead}
	point := k.seal.Checkpoint()
	point.Root = tree.Root(point.Size)

	genesis := k.Bundle(k.seal, 0, "")
	genesis.Attachments = []attachment.Attachment{{Text: "unsigned"}}

	for want, bundle := range map[string]*certificate.Bundle{
		"has no proof for the attachments to belong to": genesis,
		"is not the digest of its proof": {
			Certificate: testregion.Certify(t, k.Fed, point),
			Entry:       certificate.Included{Index: k.index, Data: otherHead, Path: tree.Inclusion(k.index, point.Size)},
		},
	} {
		err := certificate.VerifyBundle(must[[]byte](t)(bundle.Marshal()), k.Document()).Err()
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("verify a forged bundle: got %v, want %q", err, want)
		}
	}
}

// A note's text ends at its last empty line, so further lines could change what the signature covers.
func TestACosignatureCannotExtendTheBody(t *testing.T) {
	fed := fsmtest.New(2, 1)
	body := statement(fed, "a", 1).Body()
	verifier := must[*torchwood.CosignatureVerifier](t)(certificate.CosignVerifier(fed.Document.Origin("b"), fed.Cosign["b"].Public()))
	line := foreignLine(verifier, fed.Cosign["b"], slices.Concat(body, []byte("\nmore\n")), nowSeconds)

	_, err := certificate.CheckCosignature(body, slices.Concat([]byte("more\n\n"), line), fed.Document, "b")
	if !errors.Is(err, certificate.ErrCosignature) || !strings.Contains(err.Error(), "must be a single line") {
		t.Errorf("check a cosignature of three lines: got %v, want it refused for its lines", err)
	}
}

func TestThereIsNoPolicyForAnInvalidKeyName(t *testing.T) {
	doc := *fsmtest.New(1, 1).Document
	doc.Name = "two words"
	if _, err := certificate.Policy(&doc, "a"); err == nil {
		t.Errorf("Policy for the federation %q: got no error, want one", doc.Name)
	}
}
