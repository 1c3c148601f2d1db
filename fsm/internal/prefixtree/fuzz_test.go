package prefixtree

import (
	"bytes"
	"errors"
	"testing"
)

func FuzzRecord(f *testing.F) {
	kv := newMemory()
	for _, set := range []pairs{{{7}: {8}}, numbered(5), {{}: {}, {31: 1}: {}}} {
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
		kv := newMemory()
		kv.records[string(topKey())] = record
		kv.records[string(key)] = record
		_ = walkAll(kv, func(_, _ [32]byte) error { return nil })
		_, _ = Update(kv, []Change{{bits, &bits}, {Key: [32]byte{1}}})
	})
}
