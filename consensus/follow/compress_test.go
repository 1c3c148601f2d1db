package follow

import (
	"bytes"
	"errors"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/bizra/bizra/protocol/merkle"
)

func compressedFrame(t testing.TB, entries [][]byte) *frame {
	t.Helper()
	fr := &frame{Kind: frameEntries, Size: int64(len(entries)), Entries: entries}
	if err := fr.compress(); err != nil {
		t.Fatal(err)
	}
	return fr.wireForm()
}

func TestCompression_ShrinksEntriesOnWire(t *testing.T) {
	runInMesh(t, func(t *testing.T, n *mesh) {
		o := newOrigin(t, openFed(), "a").grow(63)
		n.add("a1", handlerFor(o.server()))
		stream, _ := n.open(t.Context(), "a1")
		if err := writeRequest(stream, &requestBody{Region: "a"}); err != nil {
			t.Fatal(err)
		}

		var sent bytes.Buffer
		var got [][]byte
		for len(got) < 64 {
			fr, err := readFrame(teeStream{stream, &sent})
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fr.Entries...)
			if fr.Kind == frameDocument {
				sent.Reset()
			}
		}

		t.Logf("%d bytes of entries took %d", entryBytes(got), sent.Len())
		if !reflect.DeepEqual(got, o.entries()) || 4*sent.Len() > entryBytes(got) {
			t.Error("want the origin's entries in at most a quarter of their size")
		}
	})
}

func TestCompression_RejectsMalformedFrames(t *testing.T) {
	both := compressedFrame(t, dummyEntries(8))
	both.Entries = dummyEntries(8)
	short := compressedFrame(t, dummyEntries(8))
	short.Compressed = short.Compressed[:3]
	huge := slices.Repeat([][]byte{make([]byte, merkle.EntryBytesMax)}, FrameBytesMax/merkle.EntryBytesMax+4)

	for name, fr := range map[string]*frame{
		"also plain":       both,
		"cut short":        short,
		"too many bytes":   compressedFrame(t, huge),
		"too many entries": compressedFrame(t, dummyEntries(FrameEntriesMax+1)),
	} {
		if _, err := readFrame(bytes.NewReader(mustEncode(t, fr))); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: got %v, want ErrMalformed", name, err)
		}
	}
}

// A zstd stream need not declare its size, and may consist of many parts that are each within the limit.
func TestCompression_BoundsMemoryForBomb(t *testing.T) {
	zeros := func(size int) []byte {
		var out bytes.Buffer
		w, err := newCompressor()
		if err != nil {
			t.Fatal(err)
		}
		w.Reset(&out)
		w.Write(make([]byte, size))
		w.Close()
		return out.Bytes()
	}

	for name, bomb := range map[string][]byte{
		"one byte too many": zeros(FrameBytesMax + 1),
		"undeclared size":   zeros(64 * FrameBytesMax),
		"many parts":        bytes.Repeat(zeros(FrameBytesMax), 64),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := (&frame{Kind: frameEntries, Compressed: bomb}).decompressAndCheck()
		runtime.ReadMemStats(&after)

		if !errors.Is(err, ErrMalformed) || !errors.Is(err, zstd.ErrDecoderSizeExceeded) {
			t.Errorf("%s: got %v, want ErrMalformed because of the size", name, err)
		}
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 16*FrameBytesMax {
			t.Errorf("%s: allocated %d bytes in total, want at most %d", name, allocated, 16*FrameBytesMax)
		}
	}
}
