package certificate_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestVerify_AcceptsQuorum(t *testing.T) {
	for _, n := range []int{1, 2, 3, 4, 5, 6, 7, 26, federation.RegionsMax} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			fed := fsmtest.New(n, 1)
			origin := fed.Document.Regions[n/2].Name
			c := newCheckpoint(fed, origin, 7)
			cert := testregion.Certify(t, fed, c)
			got, cosigners, err := certificate.Verify(cert, fed.Document)
			if err != nil || *got != *c {
				t.Fatalf("read %+v: %v", got, err)
			}

			var want []string
			for i := range fed.Document.Regions {
				if r := fed.Document.Regions[i].Name; r != origin && len(want) < federation.Quorum(n)-1 {
					want = append(want, r)
				}
			}

			if !slices.Equal(cosigners, want) {
				t.Errorf("cosigned by %v, want %v", cosigners, want)
			}
			if len(cert) > certificate.NoteBytesMax {
				t.Errorf("%d bytes", len(cert))
			}
		})
	}
}

// TestPolicy_RejectsImpossibleQuorum checks that a document with too many regions for a note gives an error and not a panic.
func TestPolicy_RejectsImpossibleQuorum(t *testing.T) {
	fed := fsmtest.New(federation.RegionsMax, 1)
	doc := *fed.Document
	doc.Regions = append(slices.Clone(doc.Regions), federation.Region{
		Name:      "s",
		LogKey:    federation.Key{1},
		CosignKey: federation.Key{2},
	})
	if _, err := certificate.Policy(&doc, "r000"); !errors.Is(err, certificate.ErrCertificate) {
		t.Errorf("150 regions: error %v", err)
	}
	if _, err := certificate.Policy(&federation.Document{Name: "test"}, "a"); !errors.Is(err, certificate.ErrCertificate) {
		t.Errorf("no region: error %v", err)
	}
}

func TestAssemble_SkipsInvalidLines(t *testing.T) {
	fed := fsmtest.New(4, 1)
	c := newCheckpoint(fed, "a", 7)
	lines := testregion.Cosign(t, fed, c)
	lines["b"] = cosignCheckpoint(t, fed, newCheckpoint(fed, "a", 8), "b")
	lines["z"], lines["a"] = lines["c"], lines["d"]
	cert := must[[]byte](t)(certificate.Assemble(signCheckpoint(t, fed, c), lines, fed.Document))
	if _, cosigners, err := certificate.Verify(cert, fed.Document); err != nil || !slices.Equal(cosigners, []string{"c", "d"}) {
		t.Errorf("cosigned by %v: %v", cosigners, err)
	}

	lines["c"] = lines["d"]
	if _, err := certificate.Assemble(signCheckpoint(t, fed, c), lines, fed.Document); !errors.Is(err, certificate.ErrNoQuorum) || !strings.Contains(err.Error(), `"b"`) {
		t.Errorf("with one good line of two: %v", err)
	}

	for name, note := range map[string][]byte{
		"a certificate":        cert,
		"signed by another":    must[[]byte](t)(checkpoint.Sign(c, fed.LogKeys["b"])),
		"of a stranger":        must[[]byte](t)(checkpoint.Sign(newCheckpoint(fed, "z", 7), fed.LogKeys["a"])),
		"a body":               c.Body(),
		"a body and a newline": append(c.Body(), '\n'),
	} {
		if _, err := certificate.Assemble(note, testregion.Cosign(t, fed, c), fed.Document); err == nil {
			t.Errorf("%s was taken for a checkpoint note", name)
		}
	}

	if _, err := certificate.Assemble(signCheckpoint(t, fed, c), testregion.Cosign(t, fed, c), withNextVersion(fed.Document)); !errors.Is(err, certificate.ErrOtherDocument) {
		t.Errorf("under the next document: %v", err)
	}
}

func TestAssemble_DoesNotBlameSilentRegions(t *testing.T) {
	fed := fsmtest.New(4, 1)
	c := newCheckpoint(fed, "a", 7)
	lines := map[string][]byte{"b": cosignCheckpoint(t, fed, c, "b")}

	_, err := certificate.Assemble(signCheckpoint(t, fed, c), lines, fed.Document)
	if !errors.Is(err, certificate.ErrNoQuorum) || !strings.HasSuffix(err.Error(), "1 more needed") {
		t.Errorf("Assemble with one cosignature of two = %v, want only ErrNoQuorum", err)
	}
}

func TestAssemble_RejectsForgedOriginSignature(t *testing.T) {
	fed := fsmtest.New(4, 1)
	c := newCheckpoint(fed, "a", 7)
	signed, lines := signCheckpoint(t, fed, c), testregion.Cosign(t, fed, c)
	must[[]byte](t)(certificate.Assemble(signed, lines, fed.Document))

	if cert, err := certificate.Assemble(fsmtest.ForgeNote(signed), lines, fed.Document); cert != nil || !errors.Is(err, checkpoint.ErrNote) {
		t.Errorf("Assemble = %q, %v; want ErrNote", cert, err)
	}
}

func TestCertificate_IsRejectedWithAnyForgedSignature(t *testing.T) {
	fed := fsmtest.New(4, 1)
	valid := testregion.Certify(t, fed, newCheckpoint(fed, "a", 7))
	verifyWithAll := func(cert []byte) map[string]error {
		_, _, err1 := certificate.Verify(cert, fed.Document)
		_, err2 := certificate.VerifyKeys(cert, fed.Document, "a")
		_, err3 := certificate.NewClient(fed.Document).Verify(cert)
		return map[string]error{"Verify": err1, "VerifyKeys": err2, "Client.Verify": err3}
	}
	for _, err := range verifyWithAll(valid) {
		check.NoError(t, err)
	}

	for _, line := range bytes.Split(valid, []byte("— "))[1:] {
		for name, err := range verifyWithAll(bytes.Replace(valid, line, fsmtest.ForgeNote(line), 1)) {
			if !errors.Is(err, certificate.ErrCertificate) {
				t.Errorf("%s with a forgery of %q: %v, want ErrCertificate", name, line, err)
			}
		}
	}
}

func TestVerify_RejectsInvalidCertificates(t *testing.T) {
	fed := fsmtest.New(4, 1)
	c := newCheckpoint(fed, "a", 7)
	good := testregion.Certify(t, fed, c)
	head := signCheckpoint(t, fed, c)
	line := func(region string) []byte { return cosignCheckpoint(t, fed, c, region) }
	note := func(parts ...[]byte) []byte { return bytes.Join(parts, nil) }
	own := must[*torchwood.CosignatureVerifier](t)(certificate.CosignVerifier("test/a", fed.Cosign["a"].Public()))
	stranger := must[*torchwood.CosignatureVerifier](t)(certificate.CosignVerifier("witness.example/w", fsmtest.Key("w").Public()))
	asLog := func(region string) []byte { // a signature line of another region's log key
		s := newCheckpoint(fed, region, 7)
		return must[[]byte](t)(checkpoint.Sign(s, fed.LogKeys[region]))[len(s.Body())+1:]
	}
	if !bytes.Equal(good, note(head, line("b"), line("c"))) {
		t.Fatal("a certificate is the note and two lines")
	}

	for name, text := range map[string][]byte{
		"one cosignature too few":                     note(head, line("b")),
		"one cosignature too many":                    note(head, line("b"), line("c"), line("d")),
		"one region twice":                            note(head, line("b"), line("b")),
		"one region twice and more":                   note(head, line("b"), line("b"), line("c")),
		"not sorted":                                  note(head, line("c"), line("b")),
		"the origin not first":                        note(c.Body(), []byte("\n"), line("b"), head[len(c.Body())+1:], line("c")),
		"without the origin":                          note(c.Body(), []byte("\n"), line("b"), line("c"), line("d")),
		"the origin's own cosign":                     note(head, referenceCosignLine(own, fed.Cosign["a"], c.Body(), nowSeconds), line("b")),
		"an outside witness's":                        note(head, line("b"), referenceCosignLine(stranger, fsmtest.Key("w"), c.Body(), nowSeconds)),
		"an outside witness's more":                   note(good, referenceCosignLine(stranger, fsmtest.Key("w"), c.Body(), nowSeconds)),
		"one of another body":                         note(head, line("b"), cosignCheckpoint(t, fed, newCheckpoint(fed, "a", 8), "c")),
		"one of a log key":                            note(head, line("b"), asLog("c")),
		"another origin's log key":                    note(must[[]byte](t)(checkpoint.Sign(c, fed.LogKeys["b"])), line("b"), line("c")),
		"a body that nobody signed":                   bytes.Replace(good, []byte("\n7\n"), []byte("\n6\n"), 1),
		"an extension":                                bytes.Replace(good, []byte("\n\n"), []byte("\nmore\n\n"), 1),
		"a second body":                               note(c.Body(), []byte("\n"), good),
		"no signature":                                c.Body(),
		"nothing":                                     nil,
		"too long":                                    note(good, bytes.Repeat(line("b"), 110)),
		"of a region that the document does not list": must[[]byte](t)(checkpoint.Sign(newCheckpoint(fed, "z", 7), fed.LogKeys["a"])),
		"bits past a signature's end":                 bytes.Replace(good, []byte("=\n— test/b"), []byte{nextByteBefore(good, "=\n— test/b"), '=', '\n', 0xe2, 0x80, 0x94, ' ', 't', 'e', 's', 't', '/', 'b'}, 1),
	} {
		if bytes.Equal(text, good) {
			t.Fatalf("%s: the case changes nothing", name)
		}
		if _, _, err := certificate.Verify(text, fed.Document); !errors.Is(err, certificate.ErrCertificate) {
			t.Errorf("%s: error %v", name, err)
		}
	}

	if _, _, err := certificate.Verify(good, withNextVersion(fed.Document)); !errors.Is(err, certificate.ErrOtherDocument) {
		t.Errorf("under the next document: %v", err)
	}

	changed := *fed.Document
	changed.Constitution.Limits.OpenRegistration = true
	if _, _, err := certificate.Verify(good, &changed); !errors.Is(err, certificate.ErrOtherDocument) {
		t.Errorf("under a changed document of the same version: %v", err)
	}
}

// nextByteBefore returns the byte that precedes the first occurrence of before in text, plus one.
func nextByteBefore(text []byte, before string) byte {
	return text[bytes.Index(text, []byte(before))-1] + 1
}

// TestVerify_MatchesReferenceImplementation puts random lines under a checkpoint, and compares Verify with a second, simpler implementation
// of the rules.
func TestVerify_MatchesReferenceImplementation(t *testing.T) {
	const kinds = 6
	accepted, rejected := 0, 0
	rapid.Check(t, func(rt *rapid.T) {
		n := rapid.IntRange(1, 7).Draw(rt, "regions")
		fed := fsmtest.New(n, 1)
		origin := fed.Document.Regions[rapid.IntRange(0, n-1).Draw(rt, "origin")].Name
		c := newCheckpoint(fed, origin, 7)
		text := signCheckpoint(t, fed, c)
		cosignatures := 0
		tainted := false
		last := ""
		var regions []string
		if rapid.Bool().Draw(rt, "quorum") { // exactly as many others as a valid certificate needs
			regions = slices.DeleteFunc(fsmtest.RegionNames(n), func(name string) bool { return name == origin })[:federation.Quorum(n)-1]
		} else {
			regions = rapid.SliceOfN(rapid.SampledFrom(fsmtest.RegionNames(n)), 0, n+1).Draw(rt, "regions that sign")
		}

		for _, region := range regions {
			key, body, v := fed.Cosign[region], c.Body(), must[*torchwood.CosignatureVerifier](t)(certificate.CosignVerifier("test/"+region, fed.Cosign[region].Public()))
			switch rapid.IntRange(0, kinds-1).Draw(rt, "kind") {
			case 0:
				key, tainted = fsmtest.Key("nobody"), true
			case 1:
				body, tainted = newCheckpoint(fed, origin, 8).Body(), true
			}

			// The cosigners must be other regions, sorted and distinct.
			tainted = tainted || region <= last || region == origin
			cosignatures, last = cosignatures+1, region
			text = append(text, referenceCosignLine(v, key, body, nowSeconds)...)
		}

		want := !tainted && 1+cosignatures == federation.Quorum(n)
		if _, _, err := certificate.Verify(text, fed.Document); (err == nil) != want {
			rt.Fatalf("%d regions, %q: %v, want it to hold: %v", n, text, err, want)
		}
		if want {
			accepted++
		} else {
			rejected++
		}
	})

	if accepted < 3 || rejected < 3 {
		t.Errorf("%d held and %d were refused: too few of one", accepted, rejected)
	}
}

func FuzzVerify(f *testing.F) {
	fed := fsmtest.New(4, 1)
	good := testregion.Certify(f, fed, newCheckpoint(fed, "a", 7))
	f.Add(good)
	f.Add(append(bytes.Clone(good), cosignCheckpoint(f, fed, newCheckpoint(fed, "a", 7), "d")...))
	f.Add(signCheckpoint(f, fed, newCheckpoint(fed, "a", 7)))
	f.Fuzz(func(t *testing.T, text []byte) {
		if _, _, err := certificate.Verify(text, fed.Document); err == nil && !bytes.Equal(text, good) {
			t.Fatalf("accepted %q, which nobody signed", text)
		}
	})
}

func TestPolicy_RejectsInvalidKeyName(t *testing.T) {
	doc := *fsmtest.New(1, 1).Document
	doc.Name = "two words"
	if _, err := certificate.Policy(&doc, "a"); err == nil {
		t.Errorf("Policy for the federation %q: got no error, want one", doc.Name)
	}
}
