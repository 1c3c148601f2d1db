package pebblestore

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/klauspost/compress/zstd"
)

func packedFile(tb testing.TB, plain []byte, frameBytes int64) []byte {
	tb.Helper()
	file, err := vfs.NewMem().Create("packed", vfs.WriteCategoryUnspecified)
	if err != nil {
		tb.Fatal(err)
	}
	if err := newFrameCodec().packSegment(tb.Context(), file, bytes.NewReader(plain), int64(len(plain)), frameBytes); err != nil {
		tb.Fatal(err)
	}

	packed, err := io.ReadAll(io.NewSectionReader(file, 0, segmentBytesMax))
	if err != nil {
		tb.Fatal(err)
	}
	return packed
}

// TestFrameCodec_ReadsIncompressibleData packs bytes that do not compress, and reads them across the ends of frames.
func TestFrameCodec_ReadsIncompressibleData(t *testing.T) {
	plain := make([]byte, 10*frameBytesMax+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(plain)
	seg := segment{start: 77, end: 77 + int64(len(plain))}
	for _, frameBytes := range []int64{frameBytesMin, 19_001, frameBytesMax} {
		file := bytes.NewReader(packedFile(t, plain, frameBytes))
		f := newFrameCodec()
		got := make([]byte, 3000)
		for at := 0; at < len(plain); {
			n, err := f.readAt(file, seg, got, seg.start+int64(at))
			if err != nil || n == 0 || !bytes.Equal(got[:n], plain[at:at+n]) {
				t.Fatalf("frames of %d bytes: %d bytes at %d differ, %v", frameBytes, n, at, err)
			}
			at += n
		}

		if len(f.cached) != cachedFramesMax {
			t.Errorf("%d frames are in memory, want %d", len(f.cached), cachedFramesMax)
		}
	}
}

// TestFrameCodec_RejectsDecompressionBomb checks that the decoder itself gives up, before it has taken the memory.
func TestFrameCodec_RejectsDecompressionBomb(t *testing.T) {
	var stream bytes.Buffer
	encoder, err := zstd.NewWriter(&stream, zstd.WithWindowSize(frameBytesMax))
	if err != nil {
		t.Fatal(err)
	}
	zeros := make([]byte, 32*frameBytesMax)
	_, err = encoder.Write(zeros)
	if err := errors.Join(err, encoder.Close()); err != nil {
		t.Fatal(err)
	}

	for name, bomb := range map[string][]byte{
		"with its size":    encoder.EncodeAll(zeros, nil),
		"without its size": stream.Bytes(),
		"in many frames":   bytes.Repeat(encoder.EncodeAll(zeros[:frameBytesMax], nil), 32),
	} {
		if _, err := newFrameCodec().decodeFrame(nil, bomb, frameBytesMax); !errors.Is(err, zstd.ErrDecoderSizeExceeded) {
			t.Errorf("decoding a bomb %s: %v, want %v", name, err, zstd.ErrDecoderSizeExceeded)
		}
	}
}

func FuzzPackedSegment(f *testing.F) {
	whole := segment{end: 10_000, packed: true}
	f.Add(whole.suffix(), packedFile(f, bytes.Repeat([]byte("entry"), 2000), frameBytesMin), uint32(9000))
	f.Fuzz(func(t *testing.T, name string, file []byte, at uint32) {
		seg, ok := parseSegment(name)
		if !ok {
			return
		}

		n, err := newFrameCodec().readAt(bytes.NewReader(file), seg, make([]byte, 1), seg.start+int64(at)%seg.size())
		if damaged := errors.Is(err, errBadFrame) || errors.Is(err, io.EOF); n != 1 && !damaged {
			t.Fatalf("read %d bytes, %v; want one byte, or damage", n, err)
		}
	})
}
