package checkpoint_test

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/note"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
)

func TestOpen_RoundTrip(t *testing.T) {
	key := fsmtest.Key("a-log")
	signed, err := checkpoint.Sign(newCheckpoint(), key)
	if err != nil {
		t.Fatal(err)
	}

	got, err := checkpoint.Open(signed, "test/a", key.Public())
	if err != nil || *got != *newCheckpoint() {
		t.Fatalf("opened %+v: %v", got, err)
	}

	// The verifier key format of Go's checksum database must work, too.
	pub := key.Public()
	vkey, err := note.NewEd25519VerifierKey("test/a", pub[:])
	if err != nil {
		t.Fatal(err)
	}

	v, err := note.NewVerifier(vkey)
	if err != nil {
		t.Fatal(err)
	}
	if n, err := note.Open(signed, note.VerifierList(v)); err != nil || n.Text != string(newCheckpoint().Body()) {
		t.Errorf("x/mod's note: %v", err)
	}
}

func TestOpen_EnforcesSizeLimit(t *testing.T) {
	long := strings.Repeat("n", 63)
	c := newCheckpoint()
	c.OriginLine = long + "/" + long
	c.Size = merkle.SizeMax
	c.TimeMillis = 1 << 53
	c.Document = 1 << 53
	key := fsmtest.Key("a-log")
	signed, err := checkpoint.Sign(c, key)
	if err != nil || len(signed) > checkpoint.NoteBytesMax {
		t.Fatalf("the longest note has %d bytes: %v", len(signed), err)
	}
	if _, err := checkpoint.Open(signed, c.OriginLine, key.Public()); err != nil {
		t.Error(err)
	}
	if _, err := checkpoint.Open(append(signed, make([]byte, checkpoint.NoteBytesMax)...), c.OriginLine, key.Public()); !errors.Is(err, checkpoint.ErrNote) {
		t.Errorf("beyond the limit: error %v", err)
	}
}

func TestOpen_RejectsInvalidNotes(t *testing.T) {
	key, other := fsmtest.Key("a-log"), fsmtest.Key("b-log")
	signed, err := checkpoint.Sign(newCheckpoint(), key)
	if err != nil {
		t.Fatal(err)
	}

	foreign := *newCheckpoint()
	foreign.OriginLine = "test/b"
	ofB, err := checkpoint.Sign(&foreign, key)
	if err != nil {
		t.Fatal(err)
	}

	line := signed[bytes.Index(signed, []byte("\n\n"))+2:]
	lineOfB := ofB[bytes.Index(ofB, []byte("\n\n"))+2:]
	raw := bytes.Clone(line)
	verifier, err := checkpoint.Verifier("test/a", key.Public())
	if err != nil {
		t.Fatal(err)
	}

	// A verifier that has accepted a key's first signature line ignores its second one.
	second := bytes.Replace(raw, raw[len(raw)-20:len(raw)-16], []byte("AAAA"), 1)

	// A signature line has 68 bytes, so two bits of the last base64 character are unused.
	bits := append([]byte{}, signed...)
	last := bytes.LastIndexByte(bits, '=') - 1
	bits[last] = map[byte]byte{'A': 'B', 'E': 'F', 'I': 'J', 'M': 'N', 'Q': 'R', 'U': 'V', 'Y': 'Z', 'c': 'd', 'g': 'h', 'k': 'l', 'o': 'p', 's': 't', 'w': 'x', '0': '1', '4': '5', '8': '9'}[bits[last]]
	for _, text := range [][]byte{bits, append(append([]byte{}, signed...), second...)} {
		if _, err := note.Open(text, note.VerifierList(verifier)); err != nil || bytes.Equal(text, signed) {
			t.Fatalf("%q was to be a note that opens: %v", text, err)
		}
	}

	for name, tt := range map[string]struct {
		note   []byte
		origin string
		key    [32]byte
	}{
		"another key":    {signed, "test/a", other.Public()},
		"another origin": {signed, "test/b", key.Public()},
		"body of another origin": {
			append(append([]byte{}, foreign.Body()...), append([]byte("\n"), line...)...), "test/a", key.Public(),
		},
		"one byte of the body": {
			bytes.Replace(signed, []byte("\n7\n"), []byte("\n8\n"), 1), "test/a", key.Public(),
		},
		"no signature":             {newCheckpoint().Body(), "test/a", key.Public()},
		"the line twice":           {append(append([]byte{}, signed...), line...), "test/a", key.Public()},
		"a second, bad line":       {append(append([]byte{}, signed...), second...), "test/a", key.Public()},
		"a line of an unknown key": {append(append([]byte{}, signed...), lineOfB...), "test/a", key.Public()},
		"bits past the signature":  {bits, "test/a", key.Public()},
		"nothing":                  {nil, "test/a", key.Public()},
		"an impossible origin":     {signed, "", key.Public()},
	} {
		if _, err := checkpoint.Open(tt.note, tt.origin, tt.key); err == nil {
			t.Errorf("%s: opened", name)
		}
	}
}

// TestOpen_RejectsSignedNonCheckpoint checks that a note is not accepted as a checkpoint only because the log key has signed it.
func TestOpen_RejectsSignedNonCheckpoint(t *testing.T) {
	key := fsmtest.Key("a-log")
	v, err := checkpoint.Verifier("test/a", key.Public())
	if err != nil {
		t.Fatal(err)
	}

	for _, text := range []string{"hello\n", string(newCheckpoint().Body()) + "more\n"} {
		sig := fsmtest.Sign(key, []byte(text))
		h := v.KeyHash()
		line := base64.StdEncoding.EncodeToString(append([]byte{byte(h >> 24), byte(h >> 16), byte(h >> 8), byte(h)}, sig[:]...))
		if _, err := checkpoint.Open(fmt.Appendf(nil, "%s\n— test/a %s\n", text, line), "test/a", key.Public()); !errors.Is(err, checkpoint.ErrBody) {
			t.Errorf("%q: error %v", text, err)
		}
	}
}

// blindSigner signs any text with the log key of region a.
type blindSigner struct{ note.Verifier }

func (blindSigner) Sign(text []byte) ([]byte, error) {
	signature, err := fsmtest.Key("a-log").Sign(text)
	return signature[:], err
}

func TestOpen_RejectsBodyOfOtherOrigin(t *testing.T) {
	key := fsmtest.Key("a-log").Public()
	verifier, err := checkpoint.Verifier("test/a", key)
	if err != nil {
		t.Fatal(err)
	}

	for origin, want := range map[string]error{"test/a": nil, "test/b": checkpoint.ErrNote} {
		c := newCheckpoint()
		c.OriginLine = origin
		text, err := note.Sign(&note.Note{Text: string(c.Body())}, blindSigner{verifier})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := checkpoint.Open(text, "test/a", key); !errors.Is(err, want) {
			t.Errorf("Open of a body of %s that test/a signed: %v, want %v", origin, err, want)
		}
	}
}

func FuzzOpen(f *testing.F) {
	key := fsmtest.Key("a-log")
	signed, err := checkpoint.Sign(newCheckpoint(), key)
	if err != nil {
		f.Fatal(err)
	}

	f.Add(signed)
	f.Add(append(signed, signed...))
	f.Fuzz(func(t *testing.T, text []byte) {
		if _, err := checkpoint.Open(text, "test/a", key.Public()); err == nil && !bytes.Equal(text, signed) {
			t.Fatalf("opened %q, which nobody signed", text)
		}
	})
}

func TestSigners(t *testing.T) {
	for text, want := range map[string][]string{
		"dev/a\n7\n\n— dev/a x/y\n— dev/b x/y\n— dev/c/2 z\n— witness.example/dev z\n": {"a", "b", "c"},
		"": nil,
	} {
		if got := checkpoint.Signers(text); !slices.Equal(got, want) {
			t.Errorf("the signers of %q are %q, want %q", text, got, want)
		}
	}
}
