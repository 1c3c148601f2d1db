package checkpoint_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// TestGoldenNotes pins which notes are valid. Package note and crypto/ed25519 can change with a release, but replicas
// must agree.
func TestGoldenNotes(t *testing.T) {
	key := fsmtest.Key("golden")
	c := &checkpoint.Checkpoint{
		OriginLine:     "f/a",
		Size:           7,
		Root:           [32]byte{1},
		State:          [32]byte{2},
		TimeMillis:     3,
		Document:       4,
		DocumentDigest: [32]byte{5},
	}

	signed, err := checkpoint.Sign(c, key)
	if err != nil {
		t.Fatal(err)
	}

	const wantSum = "ed38e317ffd7595d5d2273bc7e5b9467babee431cc5cb49007ad8d82e87c4da1"
	if sum := sha256.Sum256(signed); hex.EncodeToString(sum[:]) != wantSum {
		t.Errorf("the note has SHA-256 %x, want %s:\n%s", sum, wantSum, signed)
	}

	note := string(signed)
	body, line, _ := strings.Cut(note, "\n\n")
	name, signature, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "f/a ")
	last := strings.TrimRight(signature, "=")
	for field, changed := range map[string]string{
		"no blank line":                  body + "\n" + line,
		"two blank lines":                body + "\n\n\n" + line,
		"no newline at the end":          strings.TrimSuffix(note, "\n"),
		"two lines":                      note + line,
		"a line of another key":          note + "— other AAAAAAAA\n",
		"another dash":                   body + "\n\n" + "-" + line[len("—"):],
		"a space more":                   body + "\n\n" + name + "f/a  " + signature + "\n",
		"a space at the end":             body + "\n\n" + name + "f/a " + signature + " \n",
		"CR LF":                          strings.ReplaceAll(note, "\n", "\r\n"),
		"another name":                   strings.Replace(note, "— f/a", "— f/b", 1),
		"a no-break space":               strings.Replace(note, "— f/a", "— f/a\u00a0", 1),
		"no padding":                     body + "\n\n" + name + "f/a " + last + "\n",
		"bits after the last":            body + "\n\n" + name + "f/a " + last[:len(last)-1] + nextBase64Digit(last[len(last)-1]) + signature[len(last):] + "\n",
		"a leading zero":                 strings.Replace(note, "\n7\n", "\n07\n", 1),
		"a control character":            strings.Replace(note, "f/a\n", "f/a\t\n", 1),
		"an additional line in the body": body + "\nmore\n\n" + line,
	} {
		if changed == note {
			t.Fatalf("%s: nothing was changed", field)
		}
		if _, err := checkpoint.Open([]byte(changed), "f/a", key.Public()); err == nil {
			t.Errorf("a note with %s is accepted", field)
		}
	}

	if got, err := checkpoint.Open(signed, "f/a", key.Public()); err != nil || *got != *c {
		t.Errorf("the note itself: %+v, %v", got, err)
	}
}

// nextBase64Digit returns the base64 digit after the given one.
func nextBase64Digit(digit byte) string {
	const digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
	at := strings.IndexByte(digits, digit)
	return digits[(at+1)%64 : (at+1)%64+1]
}

// TestGoldenSignatures pins how crypto/ed25519 treats keys and signatures of small order, because libraries differ.
// With such a key, a region could make signatures that only some replicas accept.
func TestGoldenSignatures(t *testing.T) {
	points := []string{
		"0100000000000000000000000000000000000000000000000000000000000000",
		"ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"0000000000000000000000000000000000000000000000000000000000000000",
		"0000000000000000000000000000000000000000000000000000000000000080",
		"c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
		"26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc85",
		"0100000000000000000000000000000000000000000000000000000000000080",
		"eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
	}

	message := []byte("golden")
	var got strings.Builder
	for _, a := range points {
		var key [32]byte
		if _, err := hex.Decode(key[:], []byte(a)); err != nil {
			t.Fatal(err)
		}

		v, err := checkpoint.Verifier("f/a", key)
		if err != nil {
			t.Fatal(err)
		}

		for _, r := range points {
			point, err := hex.DecodeString(r)
			if err != nil {
				t.Fatal(err)
			}
			verdict := byte('.')
			if v.Verify(message, bytes.Join([][]byte{point, make([]byte, 32)}, nil)) {
				verdict = 'x'
			}
			got.WriteByte(verdict)
		}

		got.WriteByte('\n')
	}

	//nolint:dupword // rows of a table
	const want = "x........\n.x.......\n.xx......\n...x.....\n.........\n..x......\nx........\nx........\nx..x.....\n"
	if got.String() != want {
		t.Errorf("accepted (a line for each key, a column for each R):\n%swant\n%s", got.String(), want)
	}
}
