package disk

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/test/kit/check"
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
			if !r.parseIndex(b) || len(r.files) != 2 || r.files[0].name != "a" || len(r.tree) != 20 {
				f.Fatalf("an index of version %d is read as %+v", version, r)
			}
			f.Add(b)
			f.Add(slices.Concat(b[:12+62], make([]byte, 20)))
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r := repository{}
		if r.parseIndex(b) && len(r.files) > len(b)/62 {
			t.Fatalf("%d bytes have %d files", len(b), len(r.files))
		}
	})
}

// packedRepository returns the files of a repository whose only commit is in a pack, and has the tree of
// [encodeGitIndex].
func packedRepository() map[string]string {
	id := "\x00" + strings.Repeat("c", hashBytes-1)
	var commit bytes.Buffer
	z := zlib.NewWriter(&commit)
	fmt.Fprintf(z, "tree %x\nauthor ada\n", "01234567890123456789")
	_ = z.Close()

	const header, checksum, offset = "\xfftOc\x00\x00\x00\x02", "....", "\x00\x00\x00\x00"
	return map[string]string{
		"config":              "",
		"HEAD":                "ref: refs/heads/main\n",
		"index":               string(encodeGitIndex(2, 0)),
		"packed-refs":         fmt.Sprintf("%x refs/heads/main\n", id),
		"objects/pack/a.keep": "",
		"objects/pack/p.idx":  header + strings.Repeat("\x00\x00\x00\x01", 256) + id + checksum + offset,
		"objects/pack/p.pack": "\x10" + commit.String(),
	}
}

// A damaged repository must never count as committed, because git could not restore its files.
func TestCommitted_IsFalseForDamagedRepository(t *testing.T) {
	const index, pack = "objects/pack/p.idx", "objects/pack/p.pack"
	sound := packedRepository()
	for name, c := range map[string]struct{ file, text string }{
		"sound":               {"config", ""},
		"unknown branch":      {"HEAD", "ref: refs/heads/other\n"},
		"unknown commit":      {"HEAD", strings.Repeat("00", hashBytes)},
		"outdated tree":       {"index", strings.Replace(sound["index"], "1 0\n", "-1 \n", 1)},
		"pack index is empty": {index, ""},
		"pack index is cut":   {index, sound[index][:8+4*256]},
		"large offset":        {index, sound[index][:len(sound[index])-4] + "\x80\x00\x00\x00"},
		"not a commit":        {pack, "\x20" + sound[pack][1:]},
		"not compressed":      {pack, "\x10" + strings.Repeat("x", 40)},
	} {
		synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time for a call
			dir := t.TempDir()
			check.NoError(t, os.MkdirAll(dir+"/.git/objects/pack", 0o700))
			for file, text := range sound {
				if file == c.file {
					text = c.text
				}
				check.NoError(t, os.WriteFile(dir+"/.git/"+file, []byte(text), 0o600))
			}
			if got := new(Machine).Open(dir, View{}).Committed(dir, nil, false); got != (name == "sound") {
				t.Errorf("%s: committed is %v", name, got)
			}
		})
	}
}

func TestEdited_ReportsUnreadableIndexAsMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		index := dir + "/.git/index"
		check.NoError(t, os.Mkdir(dir+"/.git", 0o700), os.WriteFile(index, nil, 0o600), os.Truncate(index, indexBytesMax+1))

		d := new(Machine).Open(dir, View{})
		if _, known := d.Edited(dir); known || !strings.Contains(fmt.Sprint(d.Missed()), "the Git index can't be read") {
			t.Errorf("known is %v, and the disk has missed %v; want that it missed the index", known, d.Missed())
		}
	})
}

func TestReadEntry_RejectsInvalidNamePrefix(t *testing.T) {
	for _, drop := range []string{"\x02", "\x80\x00", "\x80\x80\x80\x80\x80"} {
		if file, size := readEntry(append(make([]byte, entryBytes), drop+"b\x00"...), 4, "a"); size != 0 {
			t.Errorf("dropping %q bytes of one gives %+v, want an invalid entry", drop, file)
		}
	}
}
