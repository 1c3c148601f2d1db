package main

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// addTree adds a valid bundle with anchors.
func (f *forger) addTree(
	name string, trusted *fsmtest.Federation, b *certificate.Bundle, ledger string, above int, attested bool,
) {
	f.add(name, "", trusted, b)
	c := &f.Cases[len(f.Cases)-1]
	c.Ledger = ledger
	c.Above = above
	c.Attested = attested
}

func (f *forger) addTreeCases() {
	const path = "test/a > europe > europe/a > acme > acme/a"
	world := fsmtest.New(4, 1)
	europe := fsmtest.NewChild("europe", 4)
	acme := fsmtest.NewChild("acme", 4, fsmtest.OpenRegistration)
	lower := testregion.Anchor(f.t, europe.Federation, acme, f.newStepBundle(acme.Federation))
	b := testregion.Anchor(f.t, world, europe, lower)
	f.addTree("three levels", world, b, path, 0, true)
	f.addTree("three levels, with the document of the middle", europe.Federation, b, "europe/a > acme > acme/a", 1, true)
	f.addTree("three levels, with the document of the leaf", acme.Federation, b, "acme/a", 2, true)
	f.add("three levels, with the document of a stranger", "document", fsmtest.NewChild("eve", 4).Federation, b)
	f.add("three levels, with another document of the leaf's name", "document", fsmtest.NewChild("acme", 4).Federation, b)
	f.addTree("three levels, with a later document of the leaf", acme.Next(fsmtest.Stricter), b, "acme/a", 2, true)
	f.add("no anchors in the list", "form", world, b, find(`"anchors":.*\]}}\],`, string(must(b.Marshal()))), `"anchors":[],`)
	f.add("an anchor with an unknown field", "form", world, b, `"anchors":[{`, `"anchors":[{"child":"acme",`)
	f.add("an anchor at position -0", "form", world, b, `"inclusion":{"index":2`, `"inclusion":{"index":-0`)
	f.add("an anchor at another position", "anchors", world, b, `"inclusion":{"index":2`, `"inclusion":{"index":1`)
	f.add("a changed name of a child", "anchors", world, b, `"child":"acme"`, `"child":"acne"`)
	first, second := b.Anchors[0], b.Anchors[1]
	for _, c := range []struct {
		name, fails string
		anchors     []certificate.Included
	}{
		{"swapped levels", "anchors", []certificate.Included{second, first}},
		{"the upper anchor dropped", "anchors", []certificate.Included{second}},
		{"the lower anchor dropped", "inclusion", []certificate.Included{first}},
		{"all anchors dropped", "inclusion", nil},
		{"the upper anchor twice", "anchors", []certificate.Included{first, first, second}},
		{"the lower anchor twice", "anchors", []certificate.Included{first, second, second}},
	} {
		changed := *b
		changed.Anchors = c.anchors
		f.add(c.name, c.fails, world, &changed)
	}
	witnessed := *b
	witnessed.Certificate = certificate.WithWitnesses(b.Certificate, []byte("— witness.example "+strings.Repeat("A", 104)+"\n"))
	f.add("a witness's line in the root's certificate", "anchors", world, &witnessed)

	next := world.Next(fsmtest.Stricter)
	later := testregion.Anchor(f.t, next, europe, lower)
	later.Documents = []entry.Adoption{firstDocument(world), adoptionByVotes(world, next, 1, true, "a", "b", "c")}
	f.addTree("three levels, with an earlier document of the root", world, later, path, 0, true)
	f.addTree("the root's documents, with the document of the leaf", acme.Federation, later, "acme/a", 2, true)
}

// addTreeShapeCases adds trees that state machines have accepted.
func (f *forger) addTreeShapeCases() {
	world := fsmtest.New(4, 1)
	twin := fsmtest.NewChild("twin", 4, fsmtest.OpenRegistration, func(d *federation.Document) { d.Name = "test" })
	b := testregion.Anchor(f.t, world, twin, f.newStepBundle(twin.Federation))
	f.addTree("a child with the name of the root", world, b, "test/a > twin > test/a", 0, true)
	f.addTree("a child with the name of the root, with its own document", twin.Federation, b, "test/a", 1, true)
	f.addTree("a child with the root's name, with its later document", twin.Next(fsmtest.Stricter), b, "test/a", 1, true)
	lone := fsmtest.New(1, 1)
	f.addTree("a root of one region", lone, testregion.Anchor(f.t, lone, twin, f.newStepBundle(twin.Federation)), "test/a > twin > test/a", 0, false)

	child := fsmtest.NewChild("c1", 1, fsmtest.OpenRegistration)
	r := testregion.New(f.t, child.Federation, "a")
	r.Session("alice", "s1")
	unsigned := r.Seal()
	b = testregion.Anchor(f.t, world, child, r.Bundle(unsigned, 0, "s1"))
	f.addTree("a state in a leaf of one region", world, b, "test/a > c1 > c1/a", 0, false)
	_, newer := r.Session("bob", "s2")
	b.State, b.Entry = nil, r.Bundle(r.Seal(), newer.Index, "").Entry
	f.add("an anchor that does not cover the entry", "inclusion", world, b)

	b, ledger := f.newStepBundle(child.Federation), "c1/a"
	for level := 2; level <= certificate.LevelsMax; level++ {
		parent := fsmtest.NewChild(fmt.Sprint("c", level), 1)
		b, ledger = testregion.Anchor(f.t, parent.Federation, child, b), fmt.Sprintf("%s/a > %s > %s", parent.Name, child.Name, ledger)
		child = parent
	}
	f.addTree("eight levels", child.Federation, b, ledger, 0, false)
	// Marshal refuses nine levels, so the first anchor is added as text.
	b = testregion.Anchor(f.t, lone, child, b)
	top := must((&certificate.AnchorChain{Anchors: b.Anchors[:1]}).Marshal())
	b.Anchors = b.Anchors[1:]
	f.add("nine levels", "form", lone, b, `{"anchors":[`, string(top[:bytes.LastIndex(top, []byte(`],"certificate"`))])+",")
}

// addForgedAnchorCases adds anchors that the parent's quorum has certified, although no region would accept them.
func (f *forger) addForgedAnchorCases() {
	world, acme := fsmtest.New(1, 1), fsmtest.NewChild("acme", 4, fsmtest.OpenRegistration)
	b := testregion.Anchor(f.t, world, acme, f.newStepBundle(acme.Federation))
	under := func(data []byte) *certificate.Bundle {
		index, forged := b.Anchors[0].Index, *b
		l := fsmtest.Sparse{index: data}
		forged.Certificate = world.Certificate("a", index+1, l.Root(index+1), testregion.GenesisMillis)
		forged.Anchors = []certificate.Included{{Data: data, Index: index, Path: l.Inclusion(index, index+1)}}
		return &forged
	}
	anchor := certificate.Bundle{Certificate: b.Certificate, Entry: b.Anchors[0]}
	text := string(anchor.Entry.Data)
	line := func(region string) string { return find(`\\u2014 acme/`+region+` [^\\]*\\n`, text) }
	last, signature := line("c"), " "+strings.Repeat("A", 104)+`\n`
	f.addTree("an anchor that the forger has signed again", world, under(f.rewrite(world, anchor, acme.Cosign["a"], `"snr_score":1.0`, `"snr_score":0.96`).Entry.Data),
		"test/a > acme > acme/a", 0, false)
	for _, c := range [][]string{
		{"a refused anchor", `"code":0`, `"code":6`},
		{"another action with the data of an anchor", `"child.anchor"`, `"session.open"`},
		{
			"an anchor in the entry of another region", `"region":"a","time"`, `"region":"b","time"`, `"region":"a"}`,
			`"region":"b"}`,
		},
		{"an anchor that was sent to another region", `"region":"a"}`, `"region":"b"}`},
		{"an anchor with another index", `"index":2`, `"index":3`},
		{"an anchor after its checkpoint", `"time":1772452800000`, `"time":1772452800001`},
		{"an anchor with a state hash", `"state_hash":""`, `"state_hash":"` + strings.Repeat("0", 64) + `"`},
		{"an anchor with unknown data", `"proof":[]`, `"proof":[],"valid":true`},
		{"an anchor whose proof has no hashes", `"proof":[]`, `"proof":["AAAA"]`},
		{"an anchor whose proof has stray bits", `"proof":[]`, `"proof":["` + strings.Repeat("A", 42) + `B="]`},
		{"a child without a name", `"child":"acme"`, `"child":""`},
		{"a child's name that imitates a path", `"child":"acme"`, `"child":"bank > bank"`},
		{"a child's name that imitates an origin", `"child":"acme"`, `"child":"bank/a"`},
		{"a child's name with an escape sequence", `"child":"acme"`, `"child":"acme\u001b[2K"`},
		{"a child's name that ends with a newline", `"child":"acme"`, `"child":"acme\n"`},
		{"a child's name with a Cyrillic letter", `"child":"acme"`, `"child":"\u0430cme"`},
		{
			"an origin line that imitates a path", `"acme/a\n`, `"acme/a>bank/a\n`, `\u2014 acme/a `,
			`\u2014 acme/a>bank/a `,
		},
		{
			"an origin line with a control character", `"acme/a\n`, `"acme/a\u202e\n`, `\u2014 acme/a `,
			`\u2014 acme/a\u202e `,
		},
		{"a witness's line in an anchor", last, last + `\u2014 witness.example` + signature},
		{"a cosigner of another federation", last, last + `\u2014 bank/d` + signature},
		{"a cosigner with a control character", last, last + `\u2014 acme/d\u202e` + signature},
		{"a cosigner twice in an anchor", last, last + last},
		{"a cosigner in two generations", last, last + `\u2014 acme/c/2` + signature},
		{"the origin as its own cosigner", line("b"), line("a") + line("b")},
		{"cosigners of an anchor in another order", line("b") + last, last + line("b")},
		{"an anchor without the origin's signature", line("a"), ""},
		{"an anchor without signatures", line("a") + line("b") + last, ""},
		{"an anchor with a certificate of more than 8 KiB", last, `\u2014 acme/c ` + strings.Repeat("A", 8<<10) + `\n`},
	} {
		f.add(c[0], "anchors", world, under(f.rewrite(world, anchor, acme.Cosign["a"], c[1:]...).Entry.Data))
	}
	f.add("an anchor that nobody signed", "anchors", world, under(f.rewrite(world, anchor, nil, `"snr_score":1.0`, `"snr_score":0.96`).Entry.Data))
	r := testregion.New(f.t, world, "a")
	genesis := r.Bundle(r.Seal(), 0, "").Entry.Data
	f.add("an entry without a proof as an anchor", "anchors", world, under(bytes.Replace(genesis, []byte(`"index":0`), []byte(`"index":2`), 1)))

	// Only the parent's quorum checks a child's signatures. Whoever has the child's document notices.
	short := under(f.rewrite(world, anchor, acme.Cosign["a"], last, "").Entry.Data)
	f.addTree("a parent accepts too few cosignatures", world, short, "test/a > acme > acme/a", 0, false)
	f.add("a parent accepts too few cosignatures, with the document of the leaf", "certificate", acme.Federation, short)
	invented := *b
	invented.Certificate = slices.Concat(b.Certificate[:bytes.LastIndex(b.Certificate, []byte("— "))], []byte("— test/a "+strings.Repeat("A", 92)+"\n"))
	f.add("a root's certificate that nobody signed", "certificate", world, &invented)
	f.addTree("a root's certificate that nobody signed, with the document of the leaf", acme.Federation, &invented, "acme/a", 1, true)
}
