package fsm

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
)

// TestProofIndex looks up every key of a ledger whose groups fill more than one block. Some entries share their keys,
// and some have none.
func TestProofIndex(t *testing.T) {
	const size, shared, absent = 3 * 64 * groupEntries, 997, 100_000
	st := store.NewMemory()
	want := map[proofKey][]int64{}
	grown := newProofIndex()
	for from := int64(0); from < size; {
		var writes []store.Write
		for to := from + 1 + from%700; from < min(to, size); from++ {
			r := row{isProof: from%5 > 0, digest: uint64(from), envelopeID: uint64(from)}
			if from%shared == 0 {
				r.digest, r.envelopeID = 0, 1
			}
			writes = append(writes, store.Write{Key: kv.Numbered(keyRow, from), Value: r.appendTo(nil)})
			if r.isProof {
				for _, n := range []proofKey{{byDigest, r.digest}, {byEnvelopeID, r.envelopeID}} {
					want[n] = append(want[n], from)
				}
			}
		}

		if err := st.Commit(writes); err != nil {
			t.Fatal(err)
		}
		if err := grown.extend(st, from); err != nil {
			t.Fatal(err)
		}
	}

	started := newProofIndex()
	if err := started.extend(st, size); err != nil {
		t.Fatal(err)
	}

	for _, n := range []*proofIndex{grown, started} {
		wrong := 0
		for key, indexes := range want {
			for _, size := range []int64{size, size / 2} { // a view may be older than the index
				found := slices.Collect(n.candidates(key, size))
				if !slices.IsSortedFunc(found, func(a, b int64) int { return int(b - a) }) || len(found) > 0 && found[0] >= size {
					t.Fatalf("%v is found in %d, of %d entries", key, found, size)
				}
				for _, index := range indexes {
					if index < size && !slices.Contains(found, index) {
						t.Fatalf("%v of entry %d is found in %d, of %d entries", key, index, found, size)
					}
				}
			}
		}

		for i := range uint64(absent) {
			for range n.candidates(proofKey{byDigest, size + i}, size) {
				wrong++
			}
		}

		// There are 192 groups. Each filter matches one key in 1,700 by chance, and then about one tag matches.
		if wrong < absent/100 || wrong > absent/4 {
			t.Errorf("%d keys that no entry has are found in %d entries", absent, wrong)
		}
	}
}

func TestProofIndex_DiscardsOldBlocks(t *testing.T) {
	const (
		firstBlock = 64 * groupEntries
		size       = firstBlock + 2*groupEntries
		first      = firstBlock + groupEntries
	)
	running, started := newProofIndex(), newProofIndex()
	started.discardBefore(first)
	for _, x := range []*proofIndex{running, started} {
		for i := x.size.Load(); i < size; i++ {
			x.addRow(i, &row{isProof: true, digest: uint64(i)})
		}
		x.discardBefore(first)

		found := slices.Collect(x.candidates(proofKey{byDigest, first}, size))
		if freed := (*x.blocks.Load())[0] == nil; !freed || !slices.Contains(found, first) {
			t.Errorf("the first block is freed: %v; the candidates for entry %d are %d", freed, first, found)
		}
	}
}
