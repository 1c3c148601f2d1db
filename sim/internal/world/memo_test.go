package world

import (
	"bytes"
	"crypto/ed25519"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/test/kit/check"
)

// mutate changes bytes slightly, in a random way.
func mutate(r *rand.Rand, b []byte) []byte {
	b = bytes.Clone(b)
	switch at := r.IntN(len(b)); r.IntN(4) {
	case 0:
		b[at] ^= 1 << r.IntN(8)
	case 1:
		b = slices.Delete(b, at, at+1)
	case 2:
		b = slices.Insert(b, at, byte(r.IntN(256)))
	default:
		other := r.IntN(len(b))
		b[at], b[other] = b[other], b[at]
	}

	return b
}

func newRand(t *testing.T) *rand.Rand {
	t.Helper()
	seed := check.Seed(t)
	return rand.New(rand.NewPCG(seed, 0))
}

func reparseDocument(t *testing.T, d *federation.Document) *federation.Document {
	t.Helper()
	p, err := federation.Parse(d.Canonical())
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// TestMemo_VerifiesForgedStatements changes a valid message slightly, and checks that the memo verifies the changed
// message itself.
func TestMemo_VerifiesForgedStatements(t *testing.T) {
	fed := fsmtest.New(4, 1)
	doc := reparseDocument(t, fed.Document)
	c := &checkpoint.Checkpoint{
		OriginLine:     checkpoint.OriginLine(doc.Name, "a"),
		Size:           7,
		Document:       doc.Version,
		DocumentDigest: doc.Digest(),
	}
	note, err := checkpoint.Sign(c, fed.LogKeys["a"])
	if err != nil {
		t.Fatal(err)
	}
	lines := map[string][]byte{}
	for _, region := range []string{"b", "c", "d"} {
		if lines[region], err = certificate.Cosign(c.Body(), region, fed.Cosign[region], 1); err != nil {
			t.Fatal(err)
		}
	}
	made, err := certificate.Assemble(note, lines, doc)
	if err != nil {
		t.Fatal(err)
	}
	encode := func(kind attest.Kind, payload []byte) []byte {
		return (&attest.Message{Kind: kind, Document: doc.Version, Payload: payload}).Encode()
	}
	contrary := *c
	contrary.Root[0] ^= 1
	contraryNote, err := checkpoint.Sign(&contrary, fed.LogKeys["a"])
	if err != nil {
		t.Fatal(err)
	}
	evidence, err := checkpoint.Contradiction(note, contraryNote).Marshal()
	if err != nil {
		t.Fatal(err)
	}

	later := reparseDocument(t, fed.Document.Next())
	random, m := newRand(t), newMemo()
	for kind, message := range map[string][]byte{
		memoCheckpoint:  encode(attest.KindCheckpoint, note),
		memoEvidence:    attest.EncodeEvidence(doc.Version, "a", evidence),
		memoCosignature: attest.EncodeCosignature(doc.Version, "b", c.Body(), lines["b"]),
		memoCertificate: encode(attest.KindCertificate, made),
	} {
		for range 2 {
			if _, err := m.OpenStatement(message, doc); err != nil {
				t.Fatal(err)
			}
		}

		if got := m.counts[kind]; got != (memoCount{1, 1}) {
			t.Fatalf("counts of %s = %+v, want one computed and one reused", kind, got)
		}
		if _, err := m.OpenStatement(message, later); err == nil {
			t.Errorf("a %s under one document holds under another", kind)
		}

		refused := 0
		for range 300 {
			data := mutate(random, message)
			_, err := m.OpenStatement(data, doc)
			if _, want := attest.Open(data, doc); (err == nil) != (want == nil) {
				t.Fatalf("%s %q: memoized %v, worked out %v", kind, data, err, want)
			}
			if err != nil {
				refused++
			}
		}

		if refused < 200 {
			t.Errorf("%d of 300 forged ones of kind %s were refused", refused, kind)
		}
	}
}

// TestMemo_VerifiesForgedEntries checks that the memo parses and verifies each changed ledger entry itself.
func TestMemo_VerifiesForgedEntries(t *testing.T) {
	entries := newTestLedger(t, fsmtest.New(1, 1, fsmtest.OpenRegistration, fsmtest.Lenient), "alice", 8).entries
	random, m := newRand(t), newMemo()
	for range 2 {
		if _, good, err := m.OpenEntries(entries, true); err != nil || good != len(entries) {
			t.Fatalf("OpenEntries = %d good entries, %v; want %d", good, err, len(entries))
		}
	}

	if got := m.counts[memoEntry]; got != (memoCount{int64(len(entries)), int64(len(entries))}) {
		t.Fatalf("counts after opening twice = %+v, want %d of each", got, len(entries))
	}

	refused := 0
	for range 500 {
		batch, at := slices.Clone(entries), random.IntN(len(entries))
		batch[at] = mutate(random, batch[at])
		verify := random.IntN(2) == 0
		if _, good, err := m.OpenEntries(batch, false); err == nil && good != len(batch) {
			t.Fatal("not all are good and nothing is the matter")
		}

		list, good, err := m.OpenEntries(batch, verify)
		wantList, wantGood, want := follow.ParseEntries(batch, verify)
		if good != wantGood || len(list) != len(wantList) || fmt.Sprint(err) != fmt.Sprint(want) {
			t.Fatalf("memoized: %d good of %d, %v; worked out: %d of %d, %v",
				good, len(list), err, wantGood, len(wantList), want)
		}
		if err != nil {
			refused++
		}
	}

	if refused < 300 {
		t.Errorf("%d of 500 batches were refused", refused)
	}
}

// TestMemo_VerifiesForgedSignatures checks that the memo gives changed keys, messages and signatures their true
// verdict.
func TestMemo_VerifiesForgedSignatures(t *testing.T) {
	fed := fsmtest.New(4, 1)
	doc := reparseDocument(t, fed.Document)
	node := fsmtest.Key("node")
	message := []byte("bizra-heartbeat: here")
	signature := fsmtest.Sign(node, message)
	random, m := newRand(t), newMemo()
	refused := 0
	for range 2 {
		if !m.Verify(node.Public(), message, signature[:]) {
			t.Fatal("a signature that holds was refused")
		}
	}

	for range 2000 {
		public := node.Public()
		said := mutate(random, message)
		by := mutate(random, signature[:])
		switch random.IntN(3) {
		case 0:
			said = message
		case 1:
			by = signature[:]
		default:
			public[random.IntN(len(public))] ^= 1
		}

		if want := ed25519.Verify(public[:], said, by); m.Verify(public, said, by) != want {
			t.Fatalf("a forged signature gets another result than without the memo: %v", want)
		} else if !want {
			refused++
		}
	}

	if refused < 1000 {
		t.Errorf("%d of 2000 forgeries were any", refused)
	}
	if c := m.counts[memoSignature]; c.Real < 1 || c.Memoized < 1 {
		t.Errorf("signatures: %+v", c)
	}
	if m.Directory(doc) != m.Directory(reparseDocument(t, doc)) {
		t.Error("equal documents have different directories")
	}
}

func TestMemo_VerifiesForgedPatterns(t *testing.T) {
	agent := fsmtest.New(1, 1).Agent("alice", 1_772_452_800_000)
	elevated := pattern.Pattern{Region: "a", Name: "genuine", Statement: "It is signed.", Observations: 1}
	genuine := agent.Sign(action.PatternElevate, elevated.Data(), "").Canonical()

	m := newMemo()
	random := newRand(t)
	for range 300 {
		if _, err := m.OpenPattern(genuine); err != nil {
			t.Fatalf("open the genuine pattern: %v", err)
		}

		// The second call would find a forgery that the first one has stored.
		forged := mutate(random, genuine)
		_, want := patterns.Open(forged)
		for range 2 {
			if _, err := m.OpenPattern(forged); (err == nil) != (want == nil) {
				t.Fatalf("opening %q gave the error %v, want %v", forged, err, want)
			}
		}
	}
	if got := m.counts[memoPattern]; got.Memoized < 299 {
		t.Errorf("the genuine pattern was reused %d times, want 299", got.Memoized)
	}
}
