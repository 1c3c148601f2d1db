package region

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func writeFiles(t testing.TB, dir string, files map[string][]byte) {
	t.Helper()
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), content, fileMode); err != nil {
			t.Fatal(err)
		}
	}
}

func packFiles(t testing.TB, applied uint64, files map[string][]byte) []byte {
	t.Helper()
	dir := t.TempDir()
	writeFiles(t, dir, files)
	p, err := newPacker(dir, applied, openPlainFile)
	if err != nil {
		t.Fatal(err)
	}

	b, err := io.ReadAll(p)
	if err = errors.Join(err, p.Close()); err != nil {
		t.Fatal(err)
	}
	if int64(len(b)) != p.size {
		t.Fatalf("%d bytes, announced %d", len(b), p.size)
	}
	return b
}

func TestSnapshotStream_RoundTrip(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		files := rapid.MapOfN(rapid.StringMatching(`[A-Za-z0-9_][A-Za-z0-9._-]{0,20}`), rapid.SliceOfN(rapid.Byte(), 0, 4000), 1, 8)
		dirs := files.Draw(r, "files")
		applied := rapid.Uint64().Draw(r, "applied")
		stream := packFiles(t, applied, dirs)
		to := t.TempDir()
		whole := bytes.NewReader(stream)
		got, err := unpack(readerFunc(func(b []byte) (int, error) {
			return whole.Read(b[:rapid.IntRange(1, len(b)).Draw(r, "chunk")])
		}), to, &disk{}, 1<<20)
		if err != nil {
			r.Fatal(err)
		}
		if got != applied {
			r.Fatalf("applied %d, want %d", got, applied)
		}

		for name, content := range dirs {
			if got, err := os.ReadFile(filepath.Join(to, name)); err != nil || !bytes.Equal(got, content) {
				r.Fatalf("%s: %d bytes, %v", name, len(got), err)
			}
		}
	})
}

func TestPacker_RejectsUnsupportedFiles(t *testing.T) {
	empty := t.TempDir()
	nested := t.TempDir()
	odd := t.TempDir()
	if err := os.Mkdir(filepath.Join(nested, "dir"), dirMode); err != nil {
		t.Fatal(err)
	}

	writeFiles(t, odd, map[string][]byte{"a b": nil})
	for _, dir := range []string{empty, nested, odd, filepath.Join(empty, "absent")} {
		if _, err := newPacker(dir, 0, openPlainFile); err == nil {
			t.Errorf("%s was packed", dir)
		}
	}

	// A file that becomes shorter while it is sent must cause an error.
	dir := t.TempDir()
	writeFiles(t, dir, map[string][]byte{"a": make([]byte, 1000)})
	p, err := newPacker(dir, 0, openPlainFile)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(filepath.Join(dir, "a"), 10); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(p); err == nil {
		t.Error("a file that shrank was sent")
	}
	_ = p.Close()
}

func TestUnpacker_RejectsUnsafeNamesAndSizes(t *testing.T) {
	file := func(name string, size uint64) []byte {
		b := append([]byte{byte(len(name))}, name...)
		for i := 7; i >= 0; i-- {
			b = append(b, byte(size>>(8*i)))
		}
		return b
	}

	start := append([]byte(streamMagic), make([]byte, streamNumberBytes)...)
	for name, b := range map[string][]byte{
		"a path":           file("../evil", 0),
		"an absolute path": file("/etc/passwd", 0),
		"a parent":         file("..", 0),
		"a hidden file":    file(".x", 0),
		"a zero byte":      file("a\x00b", 0),
		"a long name":      file(strings.Repeat("a", 129), 0),
		"twice":            append(file("a", 0), file("a", 0)...),
		"out of order":     append(file("b", 0), file("a", 0)...),
		"larger than free": file("a", 1001),
		"huge":             file("a", 1<<63),
		"together too big": append(append(file("a", 600), make([]byte, 600)...), file("b", 600)...),
	} {
		t.Run(name, func(t *testing.T) {
			rest := bytes.NewReader(append(append(bytes.Clone(start), b...), make([]byte, 100)...))
			if _, err := unpack(rest, t.TempDir(), &disk{}, 1000); !errors.Is(err, errSnapshotStream) {
				t.Errorf("unpack = %v, want errSnapshotStream", err)
			}
			if rest.Len() < 100 {
				t.Errorf("it goes on after an error, until %d bytes before the end", rest.Len())
			}
		})
	}
}

func FuzzUnpacker(f *testing.F) {
	good := packFiles(f, 7, map[string][]byte{
		"MANIFEST-000001": []byte("abc"),
		"000002.sst":      bytes.Repeat([]byte{7}, 300),
	})
	f.Add(good)
	f.Add(good[:40])
	f.Add([]byte(streamMagic))
	f.Fuzz(func(t *testing.T, b []byte) {
		dir := t.TempDir()
		applied, err := unpack(bytes.NewReader(b), dir, &disk{}, 1<<16)
		if err != nil {
			return
		}

		// The received files must give the same stream.
		p, err := newPacker(dir, applied, openPlainFile)
		if err != nil {
			t.Fatal(err)
		}

		again, err := io.ReadAll(p)
		if err != nil || !bytes.Equal(again, b) {
			t.Errorf("%d bytes became %d (%v)", len(b), len(again), err)
		}
	})
}
