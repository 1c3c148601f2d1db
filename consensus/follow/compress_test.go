package follow

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm/ledger"
)

func compressedFrame(t testing.TB, entries [][]byte) *frame {
	t.Helper()
	fr := &frame{Kind: frameEntries, Size: int64(len(entries)), Entries: entries}
	if err := fr.compress(); err != nil {
		t.Fatal(err)
	}
	return fr.onWire()
}

func TestEntriesTravelCompressed(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		o := newOrigin(t, openFed(), "a").grow(63)
		n.add("a1", serves(o.server()))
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

func TestBadCompressedFrames(t *testing.T) {
	both := compressedFrame(t, repeat(8))
	both.Entries = repeat(8)
	short := compressedFrame(t, repeat(8))
	short.Compressed = short.Compressed[:3]
	huge := slices.Repeat([][]byte{make([]byte, ledger.EntryBytesMax)}, FrameBytesMax/ledger.EntryBytesMax+4)

	for name, fr := range map[string]*frame{
		"also plain":       both,
		"cut short":        short,
		"too many bytes":   compressedFrame(t, huge),
		"too many entries": compressedFrame(t, repeat(FrameEntriesMax+1)),
	} {
		if _, err := readFrame(bytes.NewReader(encoded(t, fr))); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: got %v, want ErrMalformed", name, err)
		}
	}
}
