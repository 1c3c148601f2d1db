package prefixtree

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/store"
)

func TestUpdate_MatchesReferenceImplementation(t *testing.T) {
	var inserted, overwritten, deleted, idle int
	rapid.Check(t, func(t *rapid.T) {
		kv, set := newMapKV(), pairs{}
		for range rapid.IntRange(1, 8).Draw(t, "batches") {
			batch := anyBatch().Draw(t, "batch")
			for _, c := range batch {
				old, there := set[c.Key]
				switch {
				case c.Value == nil && there:
					deleted++
				case c.Value == nil || there && old == *c.Value:
					idle++
				case there:
					overwritten++
				default:
					inserted++
				}

				set.apply([]Change{c})
			}

			before := maps.Clone(kv.records)
			kv.gets = 0
			kv.sets = 0
			kv.deletes = 0
			root := mustUpdate(t, kv, batch)
			if want := referenceRoot(set); root != want {
				t.Fatalf("root %x, twin has %x", root, want)
			}

			checkStored(t, kv, set, root)
			if maps.EqualFunc(before, kv.records, bytes.Equal) && kv.sets+kv.deletes > 0 {
				t.Fatalf("%d sets and %d deletes changed nothing", kv.sets, kv.deletes)
			}
		}
	})

	if min(inserted, overwritten, deleted, idle) < 50 {
		t.Fatalf("too little was tried: %d inserted, %d overwritten, %d deleted, %d without effect",
			inserted, overwritten, deleted, idle)
	}
}

// checkStored checks that kv holds exactly the records of set's tree.
func checkStored(t fataler, kv *mapKV, set pairs, root [32]byte) {
	t.Helper()
	if stored, err := Root(kv); err != nil || stored != root {
		t.Fatalf("Root = %x, %v; want %x", stored, err, root)
	}
	if built := Build(maps.All(set)); built != root {
		t.Fatalf("Build = %x, want %x", built, root)
	}

	walked := pairs{}
	var last []byte
	err := walkAll(kv, func(key, value [32]byte) error {
		if last != nil && bytes.Compare(last, key[:]) >= 0 {
			t.Fatalf("Walk visits %x after %x", key, last)
		}
		last = bytes.Clone(key[:])
		walked[key] = value
		return nil
	})
	if err != nil || !maps.Equal(walked, set) {
		t.Fatalf("Walk: %v, %d pairs of %d", err, len(walked), len(set))
	}
	if len(kv.records) != len(set) {
		t.Fatalf("%d records for %d pairs", len(kv.records), len(set))
	}

	for k := range kv.records {
		if k[0] != KeyPrefix {
			t.Fatalf("record under %x", k)
		}
	}
}

func TestUpdate_RecordsAreIndependentOfOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		set := pairs{}
		incremental := newMapKV()
		for range rapid.IntRange(0, 4).Draw(t, "batches") {
			batch := anyBatch().Draw(t, "batch")
			set.apply(batch)
			mustUpdate(t, incremental, batch)
		}

		direct := newMapKV()
		mustUpdate(t, direct, rapid.Permutation(set.changes()).Draw(t, "order"))
		single := newMapKV()
		for _, c := range rapid.Permutation(set.changes()).Draw(t, "order one by one") {
			mustUpdate(t, single, []Change{c})
		}

		for _, other := range []*mapKV{direct, single} {
			if !maps.EqualFunc(incremental.records, other.records, bytes.Equal) {
				t.Fatalf("same set, different records: %d and %d", len(incremental.records), len(other.records))
			}
		}
	})
}

func TestUpdate_DeletingAllKeysLeavesNoRecords(t *testing.T) {
	for _, set := range []pairs{numberedPairs(1), numberedPairs(2), numberedPairs(1000), deepestTreePairs()} {
		for _, batchSize := range []int{1, 7, len(set)} {
			kv := newMapKV()
			mustUpdate(t, kv, set.changes())
			if len(kv.records) != len(set) {
				t.Fatalf("%d records for %d pairs", len(kv.records), len(set))
			}

			deletes := set.changes()
			for i := range deletes {
				deletes[i].Value = nil
			}

			var root [32]byte
			for batch := range slices.Chunk(deletes, batchSize) {
				root = mustUpdate(t, kv, batch)
			}

			if len(kv.records) != 0 || root != EmptyRoot() {
				t.Fatalf("%d pairs deleted %d at a time: %d records left, root %x",
					len(set), batchSize, len(kv.records), root)
			}
		}
	}
}

func TestUpdate_LastChangeOfKeyWins(t *testing.T) {
	a, b := [32]byte{1}, [32]byte{2}
	key := [32]byte{9}
	for _, tc := range []struct {
		name    string
		changes []Change
		want    pairs
	}{
		{"set twice", []Change{{key, &a}, {key, &b}}, pairs{key: b}},
		{"set, delete", []Change{{key, &a}, {key, nil}}, pairs{}},
		{"delete, set", []Change{{key, nil}, {key, &a}}, pairs{key: a}},
		{
			"with others between",
			[]Change{{key, &a}, {a, &a}, {key, nil}, {b, &b}, {key, &b}},
			pairs{key: b, a: a, b: b},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			kv := newMapKV()
			given := slices.Clone(tc.changes)
			if got := mustUpdate(t, kv, tc.changes); got != referenceRoot(tc.want) {
				t.Fatalf("root %x", got)
			}
			if !slices.Equal(given, tc.changes) {
				t.Fatal("Update changed its argument")
			}
		})
	}
}

func TestUpdate_ReadsAndWritesEachNodeOnce(t *testing.T) {
	kv := newMapKV()
	set := numberedPairs(4096)
	mustUpdate(t, kv, set.changes())
	kv.gets, kv.sets = 0, 0
	changes := set.changes()
	for i := range changes {
		changes[i].Value = &[32]byte{byte(i), 1}
	}

	mustUpdate(t, kv, changes)
	if kv.gets != 4096 || kv.sets != 4096 {
		t.Fatalf("overwriting all of 4096 pairs took %d reads and %d writes, want one a record", kv.gets, kv.sets)
	}

	kv.gets = 0
	kv.sets = 0
	kv.deletes = 0
	mustUpdate(t, kv, changes)
	mustUpdate(t, kv, nil)
	mustUpdate(t, kv, []Change{{Key: [32]byte{1, 2, 3}}})
	if kv.sets+kv.deletes != 0 {
		t.Fatalf("updates without effect wrote %d records and deleted %d", kv.sets, kv.deletes)
	}
}

func TestUpdate_HandlesSeveralPasses(t *testing.T) {
	set := numberedPairs(changesPerPassMax + 5000)
	changes := set.changes()
	dropped := changes[0].Key
	changes = append(changes, Change{Key: dropped})
	delete(set, dropped)
	kv := newMapKV()
	checkStored(t, kv, set, mustUpdate(t, kv, changes))
}

func TestUpdate_WorksOnTxn(t *testing.T) {
	st := store.NewMemory()
	set := numberedPairs(300)
	for batch := range slices.Chunk(set.changes(), 100) {
		txn := store.NewTxn(st)
		mustUpdate(t, txn, batch)
		if err := st.Commit(txn.Writes()); err != nil {
			t.Fatal(err)
		}
	}

	root, err := Root(st)
	if err != nil || root != referenceRoot(set) {
		t.Fatalf("Root = %x, %v", root, err)
	}
}
