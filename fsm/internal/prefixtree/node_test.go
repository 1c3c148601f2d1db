package prefixtree

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
)

func FuzzRecord(f *testing.F) {
	kv := newMapKV()
	for _, set := range []pairs{{{7}: {8}}, numberedPairs(5), {{}: {}, {31: 1}: {}}} {
		if _, err := Update(kv, set.changes()); err != nil {
			f.Fatal(err)
		}
		for key, record := range kv.records {
			f.Add([]byte(key), record)
		}
	}

	f.Fuzz(func(t *testing.T, key, record []byte) {
		if top, err := decodeTop(record); err == nil {
			if again := encodeTop(&top); !bytes.Equal(again, record) {
				t.Fatalf("top: %x became %x", record, again)
			}
		} else if !errors.Is(err, ErrCorrupt) {
			t.Fatalf("decodeTop: %v", err)
		}

		if len(key) < 2 || len(key) > 34 {
			return
		}

		var bits [32]byte
		copy(bits[:], key[1:len(key)-1])
		l := prefixOf(bits, uint16(key[len(key)-1]))
		var n innerNode
		if err := n.decode(&l, record); err == nil {
			if again := n.encode(); !bytes.Equal(again, record) || len(record) > NodeBytesMax {
				t.Fatalf("inner: %x became %x", record, again)
			}
		} else if !errors.Is(err, ErrCorrupt) {
			t.Fatalf("decode: %v", err)
		}

		// With hostile records, the functions must return errors. They must not panic or loop forever.
		kv := newMapKV()
		kv.records[string(topKey())] = record
		kv.records[string(key)] = record
		_ = walkAll(kv, func(_, _ [32]byte) error { return nil })
		_, _ = Update(kv, []Change{{bits, &bits}, {Key: [32]byte{1}}})
	})
}

func TestNode_LargestRecordMatchesLimit(t *testing.T) {
	kv := newMapKV()
	mustUpdate(t, kv, pairs{{}: {}, {31: 1}: {}}.changes())
	longest := 0
	for _, record := range kv.records {
		longest = max(longest, len(record))
	}
	if longest != NodeBytesMax {
		t.Fatalf("two neighboring leaves make a record of %d bytes, NodeBytesMax is %d", longest, NodeBytesMax)
	}
}

func TestNode_DetectsEveryDamagedByte(t *testing.T) {
	set := numberedPairs(40)
	kv := newMapKV()
	mustUpdate(t, kv, set.changes())
	overwrite := set.changes()
	for i := range overwrite {
		overwrite[i].Value = &[32]byte{0xee}
	}

	tried := 0
	check := func(what string, damaged *mapKV) {
		t.Helper()
		tried++
		if err := walkAll(damaged, func(_, _ [32]byte) error { return nil }); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("%s: Walk: %v", what, err)
		}
		if _, err := Update(damaged, overwrite); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("%s: Update: %v", what, err)
		}
	}

	for key, record := range kv.records {
		for i := range record {
			damaged := kv.clone()
			damaged.records[key][i] ^= 1 << (i % 8)
			check(fmt.Sprintf("record %x, byte %d", key, i), damaged)
		}

		damaged := kv.clone()
		damaged.records[key] = record[:len(record)-1]
		check(fmt.Sprintf("record %x cut", key), damaged)
		damaged.records[key] = append(bytes.Clone(record), 0)
		check(fmt.Sprintf("record %x longer", key), damaged)
		damaged.records[key] = nil
		check(fmt.Sprintf("record %x empty", key), damaged)
		if key != string(topKey()) {
			delete(damaged.records, key)
			check(fmt.Sprintf("record %x missing", key), damaged)
		}
	}

	if tried < 40*60 {
		t.Fatalf("only %d damages tried", tried)
	}
}

func TestNode_PropagatesReadErrors(t *testing.T) {
	set := numberedPairs(16)
	whole := newMapKV()
	mustUpdate(t, whole, set.changes())
	broken := errors.New("disk on fire")
	for name, run := range map[string]func(kv *mapKV) error{
		"Root":    func(kv *mapKV) error { _, err := Root(kv); return err },
		"walkAll": func(kv *mapKV) error { return walkAll(kv, func(_, _ [32]byte) error { return nil }) },
		"Update": func(kv *mapKV) error {
			overwrite := set.changes()
			for i := range overwrite {
				overwrite[i].Value = &[32]byte{0xee}
			}
			_, err := Update(kv, overwrite)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			whole.gets = 0
			if err := run(whole.clone()); err != nil {
				t.Fatal(err)
			}

			for n := 0; ; n++ {
				kv := whole.clone()
				kv.failWith, kv.failGetAfter = broken, n
				err := run(kv)
				if err == nil {
					if n == 0 {
						t.Fatal("nothing was read")
					}
					return
				}

				if !errors.Is(err, broken) || errors.Is(err, ErrCorrupt) {
					t.Fatalf("read %d fails: %v", n, err)
				}
			}
		})
	}

	stop := errors.New("enough")
	if err := walkAll(whole, func(_, _ [32]byte) error { return stop }); !errors.Is(err, stop) {
		t.Fatalf("Walk: %v", err)
	}
}
