package checkpoint_test

import (
	"errors"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestContradictionHasOnlyTwoNotes(t *testing.T) {
	other := example()
	other.Root[0]++
	first, second := signed(t, example()), signed(t, other)

	for name, e := range map[string]*checkpoint.Evidence{
		"a proof": {First: first, Second: second, Proof: tlog.TreeProof{{1}}},
		"a root":  {First: first, Second: second, Root: tlog.Hash{1}},
	} {
		if err := check(e); !errors.Is(err, checkpoint.ErrEvidence) {
			t.Errorf("Check of two notes of equal size with %s: %v, want ErrEvidence", name, err)
		}
	}

	for name, e := range map[string]*checkpoint.Evidence{"first": {First: first}, "second": {Second: second}} {
		if _, err := e.Marshal(); !errors.Is(err, checkpoint.ErrEvidence) {
			t.Errorf("Marshal with only the %s note: %v, want ErrEvidence", name, err)
		}
	}
}

// blindSigner signs any text with the log key of region a.
type blindSigner struct{ note.Verifier }

func (blindSigner) Sign(text []byte) ([]byte, error) {
	signature, err := fsmtest.Key("a-log").Sign(text)
	return signature[:], err
}

func TestRegionCannotSignTheBodyOfAnother(t *testing.T) {
	key := fsmtest.Key("a-log").Public()
	verifier, err := checkpoint.Verifier("test/a", key)
	if err != nil {
		t.Fatal(err)
	}

	for origin, want := range map[string]error{"test/a": nil, "test/b": checkpoint.ErrNote} {
		c := example()
		c.Origin = origin
		text, err := note.Sign(&note.Note{Text: string(c.Body())}, blindSigner{verifier})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := checkpoint.Open(text, "test/a", key); !errors.Is(err, want) {
			t.Errorf("Open of a body of %s that test/a signed: %v, want %v", origin, err, want)
		}
	}
}

func TestValidSignaturesInAnotherFormAreNoCertificate(t *testing.T) {
	fed := fsmtest.New(4, 1)
	valid := string(fed.Certificate("b", 7, tlog.Hash{1}, 1000))
	body, signatures, _ := strings.Cut(valid, "\n\n")
	c, err := checkpoint.ParseBody([]byte(body + "\n"))
	if err != nil {
		t.Fatal(err)
	}

	for name, text := range map[string]string{
		"unchanged":                 valid,
		"without the body":          signatures,
		"without a dash":            strings.Replace(valid, "— ", "", 1),
		"with a carriage return":    strings.TrimSuffix(valid, "\n") + "\r\n",
		"with an unterminated line": valid + strings.TrimSuffix(string(testregion.Cosign(t, fed, c)["d"]), "\n"),
	} {
		if _, err := c.CheckQuorum([]byte(text), fed.Document); (err == nil) != (text == valid) {
			t.Errorf("CheckQuorum of a certificate %s: %v, want valid: %t", name, err, text == valid)
		}
	}
}
