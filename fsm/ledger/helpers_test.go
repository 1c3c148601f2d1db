package ledger_test

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/merkle"
)

// referenceRoot, referencePath, referenceProof and referenceSubproof are literal implementations of MTH, PATH, PROOF
// and SUBPROOF in RFC 6962 §2.1.
func referenceRoot(d [][]byte) merkle.Hash {
	switch len(d) {
	case 0:
		return sha256.Sum256(nil)
	case 1:
		return sha256.Sum256(append([]byte{0}, d[0]...))
	}
	k := splitPoint(len(d))
	left, right := referenceRoot(d[:k]), referenceRoot(d[k:])
	return sha256.Sum256(append(append([]byte{1}, left[:]...), right[:]...))
}

// splitPoint returns the largest power of two below n.
func splitPoint(n int) int {
	k := 1
	for k*2 < n {
		k *= 2
	}
	return k
}

func referencePath(m int, d [][]byte) []merkle.Hash {
	if len(d) == 1 {
		return nil
	}
	k := splitPoint(len(d))
	if m < k {
		return append(referencePath(m, d[:k]), referenceRoot(d[k:]))
	}
	return append(referencePath(m-k, d[k:]), referenceRoot(d[:k]))
}

func referenceProof(m int, d [][]byte) []merkle.Hash { return referenceSubproof(m, d, true) }

func referenceSubproof(m int, d [][]byte, complete bool) []merkle.Hash {
	switch n := len(d); {
	case m == n && complete:
		return nil
	case m == n:
		return []merkle.Hash{referenceRoot(d)}
	}

	k := splitPoint(len(d))
	if m <= k {
		return append(referenceSubproof(m, d[:k], complete), referenceRoot(d[k:]))
	}
	return append(referenceSubproof(m-k, d[k:], false), referenceRoot(d[:k]))
}

func entryOf(i int64) []byte { return fmt.Appendf(nil, "entry %d", i) }

// buildLedger returns a store with a ledger of n entries, committed in uneven batches.
func buildLedger(tb testing.TB, n int64) *store.Memory {
	tb.Helper()
	st := store.NewMemory()
	log, err := ledger.Open(st)
	if err != nil {
		tb.Fatal(err)
	}

	txn := store.NewTxn(st)
	for i := range n {
		if _, err := log.Append(txn, entryOf(i)); err != nil {
			tb.Fatal(err)
		}
		if i%7 == 3 || i == n-1 {
			if err := st.Commit(txn.Writes()); err != nil {
				tb.Fatal(err)
			}
			txn.Reset()
		}
	}

	return st
}

func generateEntries(n int64) (d [][]byte) {
	for i := range n {
		d = append(d, entryOf(i))
	}
	return d
}

func numberKey(prefix byte, n int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{prefix}, uint64(n))
}

func errorOf[T any](_ T, err error) error { return err }

func wantCorruption(t *testing.T, who string, err error, part ledger.Part, index int64) {
	t.Helper()
	var c *ledger.Corruption
	if !errors.As(err, &c) || c.Part != part || c.Index != index {
		t.Errorf("%s: %v, want %s of entry %d", who, err, part, index)
	}
}

func requireNoError(tb testing.TB, errs ...error) {
	tb.Helper()
	if err := errors.Join(errs...); err != nil {
		tb.Fatal(err)
	}
}
