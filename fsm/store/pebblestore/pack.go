package pebblestore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// A packed segment has the same bytes as the plain one, in zstd frames that can be read one by one:
//
//	the plain size of each frame but the last
//	the offset of each frame, and of the end of the file
//	the frames
//
// Numbers have 4 bytes, big-endian.
const (
	packedNumberBytes = 4
	// A random read decodes a whole frame, and more records than frameRecords hardly compress better.
	frameRecords                 = 64
	frameBytesMin, frameBytesMax = 4 << 10, 128 << 10
	// frameOverheadMax is more than zstd adds to a frame that it cannot compress.
	frameOverheadMax = 1 << 10
	// framesCached is the most decoded frames of one file in memory. Each sequential reader needs one.
	framesCached = 8
	// decodersMax is the most frames of one file that are decoded at the same time.
	decodersMax = 4
)

var errBadFrame = errors.New("bad frame")

// frame is a decoded frame. It never changes.
type frame struct {
	start int64 // offset in the whole file
	plain []byte
}

// frames writes and reads the packed segments of one file.
type frames struct {
	decoder func() (*zstd.Decoder, error)

	mu     sync.Mutex
	cached []frame // guarded by mu; the last one was used last
}

func newFrames() *frames {
	return &frames{decoder: sync.OnceValues(func() (*zstd.Decoder, error) {
		// Raft snapshots bring files of other voters, so a frame must not choose how much memory it takes.
		return zstd.NewReader(nil, zstd.WithDecoderConcurrency(decodersMax), zstd.WithDecoderMaxMemory(frameBytesMax))
	})}
}

// pack writes size bytes of from as a packed segment.
func (f *frames) pack(ctx context.Context, to io.WriterAt, from io.Reader, size, frameBytes int64) error {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(frameBytesMax), zstd.WithAllLitEntropyCompression(true), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return err
	}

	count := (size + frameBytes - 1) / frameBytes
	offset := (count + 2) * packedNumberBytes
	header := appendNumber(appendNumber(nil, frameBytes), offset)
	plain := make([]byte, frameBytes)
	var packed, again []byte
	for left := size; left > 0; left -= frameBytes {
		plain = plain[:min(left, frameBytes)]
		_, err := io.ReadFull(from, plain)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}

		// Every node packs the same entries and then deletes the original, so a fault of the encoder would lose them.
		packed = encoder.EncodeAll(plain, packed[:0])
		again, err = f.decode(again, packed, int64(len(plain)))
		if err != nil || !bytes.Equal(again, plain) {
			return errors.Join(errors.New("a frame does not decode to what was encoded"), err)
		}

		if _, err := to.WriteAt(packed, offset); err != nil {
			return err
		}
		offset += int64(len(packed))
		header = appendNumber(header, offset)
	}

	_, err = to.WriteAt(header, 0)
	return err
}

func appendNumber(b []byte, n int64) []byte {
	return binary.BigEndian.AppendUint32(b, uint32(n)) // #nosec G115 -- a segment has at most 64 MiB
}

// readPair reads numbers i and i+1 of a packed segment.
func readPair(file io.ReaderAt, i int64) (first, second int64, err error) {
	var b [2 * packedNumberBytes]byte
	_, err = file.ReadAt(b[:], i*packedNumberBytes)
	return int64(binary.BigEndian.Uint32(b[:])), int64(binary.BigEndian.Uint32(b[packedNumberBytes:])), err
}

// decode decodes a frame that must have size bytes. It reuses buffer.
func (f *frames) decode(buffer, packed []byte, size int64) ([]byte, error) {
	decoder, err := f.decoder()
	if err != nil {
		return nil, err
	}

	plain, err := decoder.DecodeAll(packed, buffer[:0])
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errBadFrame, err)
	}
	if int64(len(plain)) != size {
		return nil, fmt.Errorf("%w: got %d bytes, want %d", errBadFrame, len(plain), size)
	}
	return plain, nil
}

// load reads the frame of g that has offset. If the file is damaged, the error is errBadFrame or io.EOF.
func (f *frames) load(file io.ReaderAt, g segment, offset int64) (frame, error) {
	frameBytes, _, err := readPair(file, 0)
	if err != nil {
		return frame{}, err
	}
	if frameBytes < frameBytesMin || frameBytes > frameBytesMax {
		return frame{}, fmt.Errorf("%w: frames of %d bytes", errBadFrame, frameBytes)
	}

	number := (offset - g.start) / frameBytes
	from, to, err := readPair(file, 1+number)
	if err != nil {
		return frame{}, err
	}
	if to <= from || to-from > frameBytes+frameOverheadMax {
		return frame{}, fmt.Errorf("%w: frame spans bytes %d to %d", errBadFrame, from, to)
	}

	packed := make([]byte, to-from)
	if _, err := file.ReadAt(packed, from); err != nil {
		return frame{}, err
	}

	start := g.start + number*frameBytes
	plain, err := f.decode(nil, packed, min(frameBytes, g.end-start))
	return frame{start, plain}, err
}

// read copies bytes from offset on into b, up to the end of their frame, and returns their number.
func (f *frames) read(file io.ReaderAt, g segment, b []byte, offset int64) (n int, err error) {
	found, ok := f.recall(offset)
	if !ok {
		if found, err = f.load(file, g, offset); err != nil {
			return 0, err
		}
		f.remember(found)
	}
	return copy(b, found.plain[offset-found.start:]), nil
}

func (f *frames) recall(offset int64) (frame, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for i, c := range f.cached {
		if offset >= c.start && offset-c.start < int64(len(c.plain)) {
			f.cached = append(slices.Delete(f.cached, i, i+1), c)
			return c, true
		}
	}
	return frame{}, false
}

func (f *frames) remember(c frame) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if len(f.cached) == framesCached {
		f.cached = slices.Delete(f.cached, 0, 1)
	}
	f.cached = append(f.cached, c)
}
