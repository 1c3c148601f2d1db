package certificate_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestVerifyBundle_DetectsBitFlipsInAnchors(t *testing.T) {
	t.Parallel()
	b, root := newAnchoredBundle(t, 2, 1, 1)
	text := bytes.TrimSpace(must[[]byte](t)(b.Marshal()))
	const ledger = "c2/a > c1 > c1/a > c0 > c0/a"
	v := certificate.VerifyBundleOf(text, root, ledger)
	if !v.Valid() {
		t.Fatalf("the sound bundle has the path %q: %v", v.Path, v.Err())
	}

	for i := range text {
		for n := range check.ByTier(1, 8) {
			bit := (i + n) % 8
			text[i] ^= 1 << bit
			if certificate.VerifyBundleOf(text, root, ledger).Valid() {
				t.Errorf("the bundle is valid with bit %d of byte %d changed: %s", bit, i, text[max(0, i-40):i+1])
			}
			text[i] ^= 1 << bit
		}
	}
}

func TestAnchorChain_ExtendsUpToLevelLimit(t *testing.T) {
	b, root := newAnchoredBundle(t, 1, 1, 1, 1, 1, 1, 1, 1, 1)
	chain := &certificate.AnchorChain{Certificate: b.Certificate}
	for i, anchor := range b.Anchors[:certificate.LevelsMax-1] {
		if _, err := chain.Extend(b.Anchors[i+1]); err == nil {
			t.Fatalf("anchor %d extends a chain of %d", i+2, i)
		}

		longer := must[*certificate.AnchorChain](t)(chain.Extend(anchor))
		if len(chain.Anchors) != i {
			t.Fatal("Extend changed the parent's chain")
		}

		chain = must[*certificate.AnchorChain](t)(certificate.ParseAnchorChain(must[[]byte](t)(longer.Marshal())))
		lowest := must[certificate.Path](t)(chain.Path())[i+1].Checkpoint
		if want := fmt.Sprintf("c%d/a", 7-i); lowest.OriginLine != want {
			t.Fatalf("the lowest checkpoint is %v, want one of %s", lowest, want)
		}

		// The next anchor is an entry of that ledger.
		text := must[[]byte](t)(chain.Bundle(b.Anchors[i+1]).Marshal())
		ledger := must[certificate.Path](t)(chain.Path()).String()
		if v := certificate.VerifyBundleOf(text, root, ledger); !v.Valid() || len(v.Path) != i+2 {
			t.Fatalf("an entry under %d anchors has the path %q: %v", i+1, v.Path, v.Err())
		}
	}

	if _, err := chain.Extend(b.Anchors[certificate.LevelsMax-1]); err == nil || !strings.Contains(err.Error(), "9 levels, which exceeds the limit of 8") {
		t.Errorf("a ninth level: %v", err)
	}

	text := string(must[[]byte](t)(chain.Marshal()))
	for name, bad := range map[string]string{
		"too long":         text + strings.Repeat(" ", certificate.BundleBytesMax+1-len(text)),
		"an unknown field": `{"entry":{},` + text[1:],
	} {
		if _, err := certificate.ParseAnchorChain([]byte(bad)); err == nil {
			t.Errorf("%s: the chain was parsed", name)
		}
	}
}

func TestAnchorChain_RejectsCertifiedAnchorWithForgedSignature(t *testing.T) {
	parent, child := fsmtest.New(1, 1), fsmtest.NewChild("child", 1)
	r := testregion.New(t, child.Federation, "a")
	b := testregion.Anchor(t, parent, child, r.Bundle(r.Seal(), 0, ""))
	anchor := &b.Anchors[0]

	recertify(t, parent, b, anchor)
	must[certificate.Path](t)(b.Chain().Path())

	anchor.Data = withForgedProof(t, anchor.Data)
	recertify(t, parent, b, anchor)
	if path, err := b.Chain().Path(); path != nil || pci.CodeOf(err) != pci.RejectSignature {
		t.Errorf("Path = %q, %v; want RejectSignature", path, err)
	}
	if certificate.VerifyBundleOf(must[[]byte](t)(b.Marshal()), parent.Document, "test/a > child > child/a").Valid() {
		t.Error("the bundle is valid, want it rejected")
	}
}

func FuzzAnchorChain(f *testing.F) {
	b, _ := newAnchoredBundle(f, 2, 1, 1)
	f.Add(must[[]byte](f)(b.Chain().Marshal()))
	f.Fuzz(func(t *testing.T, text []byte) {
		c, err := certificate.ParseAnchorChain(text)
		if err != nil {
			return
		}

		value := must[pci.Value](t)(pci.Parse(text, pci.Limits{BytesMax: certificate.BundleBytesMax, DepthMax: 64}))
		if again := must[[]byte](t)(c.Marshal()); !bytes.Equal(value.AppendCanonical(nil), again) {
			t.Fatalf("%q says the same as %q in another form", text, again)
		}
		if path, err := c.Path(); err == nil && len(strings.Fields(path.String())) != 4*len(c.Anchors)+1 {
			t.Fatalf("%d anchors have the path %q", len(c.Anchors), path)
		}
	})
}
