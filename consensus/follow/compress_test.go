package follow

import (
	"bytes"
	"errors"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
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

// costlyZstd returns valid zstd data within the limits that is slow to decode: each block of 16 bytes has three tables.
func costlyZstd() []byte {
	head := []byte{0x28, 0xb5, 0x2f, 0xfd, 0, 0x38, 8 << 3, 0, 0, 1, 1, 1, 1, 1, 1, 1, 1}
	block := []byte{13<<3 | 2<<1, 0, 0, 0, 1, 0xa8, 0xe4, 0xff, 0xe3, 0x7f, 0xe4, 0xff, 0, 0, 0, 4}
	return slices.Concat(head, bytes.Repeat(block, FrameBytesMax/len(block)-64), []byte{1, 0, 0})
}

func TestCompression_CostlyFramesDoNotBlockOthers(t *testing.T) {
	check.E2E(t)
	const senders, rounds, passedMin = 4, 3, 100

	var decoded atomic.Int64
	var sending sync.WaitGroup
	defer sending.Wait()
	for range senders {
		sending.Go(func() {
			costly := costlyZstd()
			for range rounds {
				_ = (&frame{Kind: frameEntries, Compressed: costly}).decompressAndCheck() // it holds no entries
				decoded.Add(1)
			}
		})
	}

	// Count only while all senders are busy.
	honest := compressedFrame(t, dummyEntries(8))
	passed := 0
	for decoded.Load() < senders*(rounds-1) {
		received := *honest
		check.NoError(t, received.decompressAndCheck())
		if decoded.Load() > 0 {
			passed++
		}
	}
	if passed < passedMin {
		t.Errorf("%d small frames were decoded beside the costly ones, want at least %d", passed, passedMin)
	}
}
