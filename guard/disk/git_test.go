package disk

import (
	"encoding/binary"
	"slices"
	"testing"
)

// encodeGitIndex returns a git index with files of the given names.
func encodeGitIndex(version uint32, flags uint16, names ...string) []byte {
	b := binary.BigEndian.AppendUint32([]byte("DIRC"), version)
	b = binary.BigEndian.AppendUint32(b, uint32(len(names)))
	for _, n := range names {
		from := len(b)
		b = binary.BigEndian.AppendUint16(append(b, make([]byte, 60)...), flags)
		if flags&extendedFlag != 0 {
			b = append(b, 0, 0)
		}
		if version == 4 {
			b = append(b, 0) // bytes to remove from the previous name
		}

		b = append(append(b, n...), 0)
		for version < 4 && (len(b)-from)%8 != 0 {
			b = append(b, 0)
		}
	}

	b = append(b, "TREE\x00\x00\x00\x19\x001 0\n01234567890123456789"...)
	return append(b, make([]byte, 20)...)
}

// FuzzIndex reads arbitrary indexes, because an agent may have written them.
func FuzzIndex(f *testing.F) {
	for _, version := range []uint32{2, 3, 4} {
		for _, flags := range []uint16{0, extendedFlag} {
			b := encodeGitIndex(version, flags, "a", "b/c")
			r := repository{}
			if !r.read(b) || len(r.files) != 2 || r.files[0].name != "a" || len(r.tree) != 20 {
				f.Fatalf("an index of version %d is read as %+v", version, r)
			}
			f.Add(b)
			f.Add(slices.Concat(b[:12+62], make([]byte, 20)))
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r := repository{}
		if r.read(b) && len(r.files) > len(b)/62 {
			t.Fatalf("%d bytes have %d files", len(b), len(r.files))
		}
	})
}
