package checkpoint_test

import (
	"bytes"
	"errors"
	"testing"

	"golang.org/x/mod/sumdb/tlog"
	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// merkleTree is the Merkle tree of a ledger.
type merkleTree interface {
	Root(size int64) (tlog.Hash, error)
	ConsistencyProof(oldSize, size int64) (tlog.TreeProof, error)
}

// signLedgerAt returns the checkpoint note of a ledger at a size.
func signLedgerAt(t testing.TB, v merkleTree, size int64) []byte {
	t.Helper()
	root, err := v.Root(size)
	if err != nil {
		t.Fatal(err)
	}
	c := newCheckpoint()
	c.Size, c.Root = size, root
	return mustSign(t, c)
}

// newRewriteEvidence returns evidence that the first ledger is not a prefix of the second one.
func newRewriteEvidence(t testing.TB, first, second merkleTree, m, n int64) *checkpoint.Evidence {
	t.Helper()
	proof, err := second.ConsistencyProof(m, n)
	if err != nil {
		t.Fatal(err)
	}
	root, err := second.Root(m)
	if err != nil {
		t.Fatal(err)
	}
	return &checkpoint.Evidence{First: signLedgerAt(t, first, m), Second: signLedgerAt(t, second, n), Root: root, Proof: proof}
}

func checkEvidence(e *checkpoint.Evidence) error {
	return e.Check("test/a", fsmtest.Key("a-log").Public())
}

// TestEvidence_ValidOnlyForFork checks that evidence is valid exactly if the first ledger is not a prefix of the second one, for
// all sizes.
func TestEvidence_ValidOnlyForFork(t *testing.T) {
	forks := 0
	rapid.Check(t, func(rt *rapid.T) {
		n := rapid.Int64Range(2, 40).Draw(rt, "n")
		m := rapid.Int64Range(1, n-1).Draw(rt, "m")
		from := rapid.Int64Range(0, n-1).Draw(rt, "from")
		honest, other := fsmtest.Fork(n, n, ""), fsmtest.Fork(n, from, "'")
		e := newRewriteEvidence(t, honest, other, m, n)
		err := checkEvidence(e)
		if isFork := from < m; (err == nil) != isFork {
			rt.Fatalf("sizes %d and %d, fork at %d: %v", m, n, from, err)
		} else if isFork {
			forks++
		}

		b, err := e.Marshal()
		if err != nil {
			rt.Fatal(err)
		}

		again, err := checkpoint.ParseEvidence(b)
		if err != nil {
			rt.Fatal(err)
		}
		if b2, err := again.Marshal(); err != nil || !bytes.Equal(b, b2) {
			rt.Fatalf("read back it differs: %v", err)
		}
	})

	if forks < 5 {
		t.Fatalf("only %d lies were tried", forks)
	}
}

func TestEvidence_ProvesSameSizeContradiction(t *testing.T) {
	base := mustSign(t, newCheckpoint())
	for name, change := range map[string]func(*checkpoint.Checkpoint){
		"root":     func(c *checkpoint.Checkpoint) { c.Root[5]++ },
		"state":    func(c *checkpoint.Checkpoint) { c.State[5]++ },
		"time":     func(c *checkpoint.Checkpoint) { c.TimeMillis++ },
		"document": func(c *checkpoint.Checkpoint) { c.Document++ },
		"digest":   func(c *checkpoint.Checkpoint) { c.DocumentDigest[5]++ },
	} {
		c := newCheckpoint()
		change(c)
		other := mustSign(t, c)
		e := checkpoint.Contradiction(base, other)
		if err := checkEvidence(e); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if r := checkpoint.Contradiction(other, base); !bytes.Equal(r.First, e.First) {
			t.Errorf("%s: the order in which the notes came shows", name)
		}
		if err := e.Check("test/a", fsmtest.Key("b-log").Public()); !errors.Is(err, checkpoint.ErrEvidence) {
			t.Errorf("%s: under another key: %v", name, err)
		}
		if err := e.Check("test/b", fsmtest.Key("a-log").Public()); !errors.Is(err, checkpoint.ErrEvidence) {
			t.Errorf("%s: against another region: %v", name, err)
		}
	}
}

// TestEvidence_RejectsInvalidClaims checks that there is no valid evidence against an honest origin.
func TestEvidence_RejectsInvalidClaims(t *testing.T) {
	honest, other := fsmtest.Fork(20, 20, ""), fsmtest.Fork(20, 3, "'")
	base := mustSign(t, newCheckpoint())
	good := newRewriteEvidence(t, honest, other, 7, 20)
	if err := checkEvidence(good); err != nil {
		t.Fatal(err)
	}

	with := func(change func(*checkpoint.Evidence)) *checkpoint.Evidence {
		e := *good
		e.Proof = append(tlog.TreeProof{}, good.Proof...)
		change(&e)
		return &e
	}

	for name, e := range map[string]*checkpoint.Evidence{
		"empty":               {},
		"the same note twice": checkpoint.Contradiction(base, base),
		"a proof where none is needed": {
			First:  base,
			Second: mustSign(t, func() *checkpoint.Checkpoint { c := newCheckpoint(); c.State[0]++; return c }()),
			Root:   tlog.Hash{1},
		},
		"the larger first": with(func(e *checkpoint.Evidence) {
			e.First, e.Second = e.Second, e.First
		}),
		"no proof":                  with(func(e *checkpoint.Evidence) { e.Proof = nil }),
		"no root":                   with(func(e *checkpoint.Evidence) { e.Root = tlog.Hash{} }),
		"an invented root":          with(func(e *checkpoint.Evidence) { e.Root[0]++ }),
		"a proof with another hash": with(func(e *checkpoint.Evidence) { e.Proof[0][0]++ }),
		"a proof with an additional hash": with(func(e *checkpoint.Evidence) {
			e.Proof = append(e.Proof, tlog.Hash{})
		}),
		"a proof from the first checkpoint": newRewriteEvidence(t, honest, honest, 7, 20),
		"a forged first signature":          with(func(e *checkpoint.Evidence) { e.First = fsmtest.ForgeNote(e.First) }),
		"a forged second signature":         with(func(e *checkpoint.Evidence) { e.Second = fsmtest.ForgeNote(e.Second) }),
		"a note that nobody signed": with(func(e *checkpoint.Evidence) {
			e.First = bytes.Replace(e.First, []byte("\n7\n"), []byte("\n6\n"), 1)
		}),
	} {
		if err := checkEvidence(e); !errors.Is(err, checkpoint.ErrEvidence) {
			t.Errorf("%s: error %v", name, err)
		}
	}
}

func TestParseEvidence_EnforcesLimitsAndEncoding(t *testing.T) {
	e := &checkpoint.Evidence{
		First: make([]byte, checkpoint.NoteBytesMax), Second: make([]byte, checkpoint.NoteBytesMax), Root: tlog.Hash{1},
		Proof: make(tlog.TreeProof, checkpoint.ProofHashesMax),
	}
	b, err := e.Marshal()
	if err != nil || len(b) > checkpoint.EvidenceBytesMax {
		t.Fatalf("the largest has %d bytes: %v", len(b), err)
	}
	if _, err := checkpoint.ParseEvidence(b); err != nil {
		t.Error(err)
	}

	e.Proof = append(e.Proof, tlog.Hash{})
	if b, err = e.Marshal(); err != nil {
		t.Fatal(err)
	}

	for name, data := range map[string][]byte{
		"nothing":          nil,
		"a hash more":      b,
		"another version":  {2, 0x80},
		"bytes after it":   append(b[:len(b):len(b)], 0),
		"beyond the limit": make([]byte, checkpoint.EvidenceBytesMax+1),
		"no array":         {1, 0x01},
		"null notes":       {1, 0x84, 0xf6, 0xf6, 0x40, 0x80},
		"a long form":      {1, 0x98, 0x04, 0x40, 0x40, 0x40, 0x80},
		"a short root":     {1, 0x84, 0x40, 0x40, 0x41, 0x01, 0x80},
		"a root of zeros":  append(append([]byte{1, 0x84, 0x40, 0x40, 0x58, 0x20}, make([]byte, 32)...), 0x80),
		"a short hash":     {1, 0x84, 0x40, 0x40, 0x40, 0x81, 0x41, 0x01},
	} {
		if _, err := checkpoint.ParseEvidence(data); !errors.Is(err, checkpoint.ErrEvidence) {
			t.Errorf("%s: error %v", name, err)
		}
	}

	if _, err := checkpoint.ParseEvidence([]byte{1, 0x84, 0x40, 0x40, 0x40, 0x80}); err != nil {
		t.Errorf("the smallest form: %v", err)
	}
}

func FuzzEvidence(f *testing.F) {
	honest, other := fsmtest.Fork(20, 20, ""), fsmtest.Fork(20, 3, "'")
	for _, e := range []*checkpoint.Evidence{
		newRewriteEvidence(f, honest, other, 7, 20), checkpoint.Contradiction(signLedgerAt(f, honest, 7), signLedgerAt(f, other, 7)),
		newRewriteEvidence(f, honest, honest, 7, 20),
	} {
		b, err := e.Marshal()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		e, err := checkpoint.ParseEvidence(data)
		if err != nil {
			return
		}
		if b, err := e.Marshal(); err != nil || !bytes.Equal(b, data) {
			t.Fatalf("%x and %x are the same evidence", data, b)
		}
		_ = checkEvidence(e)
	})
}

func TestEvidence_ContradictionHasExactlyTwoNotes(t *testing.T) {
	other := newCheckpoint()
	other.Root[0]++
	first, second := mustSign(t, newCheckpoint()), mustSign(t, other)

	for name, e := range map[string]*checkpoint.Evidence{
		"a proof": {First: first, Second: second, Proof: tlog.TreeProof{{1}}},
		"a root":  {First: first, Second: second, Root: tlog.Hash{1}},
	} {
		if err := checkEvidence(e); !errors.Is(err, checkpoint.ErrEvidence) {
			t.Errorf("Check of two notes of equal size with %s: %v, want ErrEvidence", name, err)
		}
	}

	for name, e := range map[string]*checkpoint.Evidence{"first": {First: first}, "second": {Second: second}} {
		if _, err := e.Marshal(); !errors.Is(err, checkpoint.ErrEvidence) {
			t.Errorf("Marshal with only the %s note: %v, want ErrEvidence", name, err)
		}
	}
}
