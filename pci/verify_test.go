package pci

import (
	"crypto/ed25519"
	"crypto/sha512"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/oasisprotocol/curve25519-voi/curve"
	"github.com/oasisprotocol/curve25519-voi/curve/scalar"
	"pgregory.net/rapid"
)

// smallOrderPoints lists every encoding of a point of small order that ZIP-215 accepts: the eight points, and six
// non-canonical encodings.
func smallOrderPoints() []string {
	return []string{
		"0100000000000000000000000000000000000000000000000000000000000000",
		"ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"0000000000000000000000000000000000000000000000000000000000000000",
		"0000000000000000000000000000000000000000000000000000000000000080",
		"c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
		"c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac03fa",
		"26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
		"26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc85",
		"0100000000000000000000000000000000000000000000000000000000000080",
		"ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
		"eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
		"edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
	}
}

// envelopeSignedBy returns an envelope with an arbitrary public key, whose signature is sign(digest).
func envelopeSignedBy(t testing.TB, publicKey [32]byte, sign func(digest [32]byte) [64]byte) *Envelope {
	t.Helper()
	before, after := typicalDraft(t).canonicalParts(publicKey)
	signature := sign(digestOfParts(before, after))
	e, err := DecodeCanonical(insertSignature(before, signature, after))
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// signatureCase is an envelope with the result that ZIP-215 requires.
type signatureCase struct {
	name     string
	envelope *Envelope
	isValid  bool
}

// mixedOrderEnvelope returns an envelope whose public key A and signature point R have the given small-order
// components. If they are nonzero, the signature is in general valid only under the cofactored equation.
func mixedOrderEnvelope(t testing.TB, torsionA, torsionR int) *Envelope {
	t.Helper()
	scalarOf := func(b []byte) *scalar.Scalar {
		s, err := scalar.NewFromBytesModOrderWide(b)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}

	compressed := func(s *scalar.Scalar, torsion int) (b [32]byte) {
		p := curve.NewEdwardsPoint().MulBasepoint(curve.ED25519_BASEPOINT_TABLE, s)
		p.Add(p, curve.EIGHT_TORSION[torsion])
		copy(b[:], curve.NewCompressedEdwardsY().SetEdwardsPoint(p)[:])
		return b
	}

	aBytes, rBytes := sha512.Sum512([]byte("a")), sha512.Sum512([]byte("r"))
	a, r := scalarOf(aBytes[:]), scalarOf(rBytes[:])
	publicKey := compressed(a, torsionA)
	return envelopeSignedBy(t, publicKey, func(digest [32]byte) (signature [64]byte) {
		encodedR := compressed(r, torsionR)
		h := sha512.New()
		h.Write(encodedR[:])
		h.Write(publicKey[:])
		h.Write(digest[:])
		s := scalar.New().Mul(scalarOf(h.Sum(nil)), a)
		s.Add(s, r)
		copy(signature[:], encodedR[:])
		if err := s.ToBytes(signature[32:]); err != nil {
			t.Fatal(err)
		}
		return signature
	})
}

// signatureCases returns ordinary and edge-case signatures with their ZIP-215 verdicts. The first is an ordinary valid
// one.
func signatureCases(t testing.TB) []signatureCase {
	t.Helper()

	// The group order, and a y coordinate without a point on the curve.
	order := fromHex(t, "edd3f55c1a631258d69cf7a2def9de1400000000000000000000000000000010")
	offCurve := fromHex(t, "0200000000000000000000000000000000000000000000000000000000000000")
	join := func(r, s [32]byte) (signature [64]byte) {
		copy(signature[:], r[:])
		copy(signature[32:], s[:])
		return signature
	}

	var cases []signatureCase
	add := func(name string, ok bool, publicKey [32]byte, sign func([32]byte) [64]byte) {
		cases = append(cases, signatureCase{name, envelopeSignedBy(t, publicKey, sign), ok})
	}
	key := NewKeyFromSeed([32]byte{7})
	other := NewKeyFromSeed([32]byte{8})
	signed := func(message []byte) [64]byte {
		signature, _ := key.Sign(message) // never fails
		return signature
	}
	plain := func(digest [32]byte) [64]byte { return signed(digest[:]) }
	add("good", true, key.Public(), plain)
	add("another key", false, other.Public(), plain)
	add("another digest", false, key.Public(), func([32]byte) [64]byte { return signed([]byte("another")) })
	add("zero", false, key.Public(), func([32]byte) [64]byte { return [64]byte{} })
	add("s above the order", false, key.Public(), func(digest [32]byte) [64]byte {
		signature := signed(digest[:])
		carry := 0
		for i, b := range order {
			carry += int(signature[32+i]) + int(b)
			signature[32+i] = byte(carry)
			carry >>= 8
		}
		return signature
	})

	for i, a := range smallOrderPoints() {
		for j, r := range smallOrderPoints() {
			signature := join(fromHex(t, r), [32]byte{})
			add(fmt.Sprintf("small order A %d, R %d", i, j), true, fromHex(t, a), func([32]byte) [64]byte {
				return signature
			})
		}
	}

	small := fromHex(t, smallOrderPoints()[0])
	add("small order, s the order", false, small, func([32]byte) [64]byte { return join(small, order) })
	add("small order, s one", false, small, func([32]byte) [64]byte { return join(small, [32]byte{1}) })
	add("R off the curve", false, small, func([32]byte) [64]byte { return join(offCurve, [32]byte{}) })
	add("A off the curve", false, offCurve, func([32]byte) [64]byte { return join(small, [32]byte{}) })
	for i := range 8 {
		for j := range 8 {
			cases = append(cases, signatureCase{fmt.Sprintf("mixed order A %d, R %d", i, j), mixedOrderEnvelope(t, i, j), true})
		}
	}

	return cases
}

func TestVerify_FollowsZIP215(t *testing.T) {
	cases := signatureCases(t)
	if len(cases) < 14*14+8*8 {
		t.Fatalf("only %d cases", len(cases))
	}

	valid := cases[0].envelope
	rejectedByStdlib := 0
	for _, c := range cases {
		if got := c.envelope.Verify() == nil; got != c.isValid {
			t.Errorf("%s: valid %v, want %v", c.name, got, c.isValid)
		}
		if err := c.envelope.Verify(); err != nil && CodeOf(err) != RejectSignature {
			t.Errorf("%s: %v", c.name, err)
		}

		for _, envs := range [][]*Envelope{{c.envelope}, {c.envelope, valid}, {valid, c.envelope, c.envelope}} {
			for i, err := range VerifyBatch(envs) {
				if want := envs[i] == valid || c.isValid; (err == nil) != want {
					t.Errorf("%s: envelope %d of a batch of %d: %v", c.name, i, len(envs), err)
				}
			}
		}

		if c.isValid && !ed25519.Verify(c.envelope.Sender.PublicKey[:], c.envelope.digest[:], c.envelope.Signature.Value[:]) {
			rejectedByStdlib++
		}
	}

	if rejectedByStdlib == 0 {
		t.Error("no case tells ZIP-215 from crypto/ed25519")
	}
}

var rewriteSignatures = flag.Bool("rewrite-signatures", false, "regenerate test/testdata/vectors/signatures.json")

// TestVerify_MatchesSignatureVectors keeps the file by which verifiers in other languages reach the same verdicts.
func TestVerify_MatchesSignatureVectors(t *testing.T) {
	const path = "../test/testdata/vectors/signatures.json"
	const about = "Ed25519 signatures, most with points of small order, in hexadecimal. proof: valid by ZIP-215, as " +
		"the signature of a proof. other: valid without the cofactor, as any other signature."

	var lines []string
	for _, c := range signatureCases(t) {
		key, digest, signature := c.envelope.Sender.PublicKey, c.envelope.digest, c.envelope.Signature.Value
		lines = append(lines, fmt.Sprintf(`{"name":%q,"key":"%x","message":"%x","signature":"%x","proof":%t,"other":%t}`,
			c.name, key, digest, signature, c.isValid, ed25519.Verify(key[:], digest[:], signature[:])))
	}
	want := fmt.Sprintf("{\"about\":%q,\"cases\":[\n%s\n]}\n", about, strings.Join(lines, ",\n"))

	if *rewriteSignatures {
		if err := os.WriteFile(path, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("%s has other cases (%v): run this test with -rewrite-signatures", path, err)
	}
}

func TestVerifyBatch_SpansSeveralChunks(t *testing.T) {
	var envs []*Envelope
	for _, c := range signatureCases(t) {
		if c.isValid {
			envs = append(envs, c.envelope)
		}
	}

	if len(envs) <= 2*verifyBatchMax {
		t.Fatalf("%d envelopes are not more than two batches", len(envs))
	}

	for i, err := range VerifyBatch(envs) {
		if err != nil {
			t.Errorf("envelope %d: %v", i, err)
		}
	}

	if errs := VerifyBatch(nil); len(errs) != 0 {
		t.Errorf("verdicts on nothing: %v", errs)
	}
}

func TestVerifyBatch_RejectsNilAndUnsigned(t *testing.T) {
	valid := signatureCases(t)[0].envelope
	unsigned := *valid
	unsigned.Signature = nil
	errs := VerifyBatch([]*Envelope{valid, nil, &unsigned, valid})
	for i, want := range []Code{Success, RejectSignature, RejectSignature, Success} {
		if CodeOf(errs[i]) != want {
			t.Errorf("envelope %d: %v, want %v", i, errs[i], want)
		}
	}
}

func TestVerifyBatch_AgreesWithVerify(t *testing.T) {
	cases := signatureCases(t)
	var valid, invalid []signatureCase
	for _, c := range cases {
		if c.isValid {
			valid = append(valid, c)
		} else {
			invalid = append(invalid, c)
		}
	}

	rapid.Check(t, func(t *rapid.T) {
		picks := rapid.SliceOfN(rapid.IntRange(0, 9), 0, verifyBatchMax+4).Draw(t, "kinds")
		envs := make([]*Envelope, len(picks))
		want := make([]bool, len(picks))
		for i, pick := range picks {
			from := valid
			if pick == 0 {
				from = invalid
			}
			c := rapid.SampledFrom(from).Draw(t, "case")
			envs[i], want[i] = c.envelope, c.isValid
		}

		for i, err := range VerifyBatch(envs) {
			if single := envs[i].Verify(); (err == nil) != want[i] || CodeOf(err) != CodeOf(single) {
				t.Fatalf("envelope %d of %d: batch %v, single %v, want valid %v", i, len(envs), err, single, want[i])
			}
		}
	})
}
