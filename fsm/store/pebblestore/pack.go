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
	// cachedFramesMax is the maximum number of decoded frames of one file in memory. Each sequential reader needs one.
	cachedFramesMax = 8
	// decodersMax is the maximum number of frames of one file that are decoded concurrently.
	decodersMax = 4
)

var errBadFrame = errors.New("bad frame")

// frame is a decoded frame. It never changes.
type frame struct {
	start int64 // offset in the whole file
	plain []byte
}

// frameCodec compresses and decompresses the packed segments of one file, and keeps an LRU cache of decoded frames.
type frameCodec struct {
	decoder func() (*zstd.Decoder, error)
	packers sync.Pool // of *packer

	mu     sync.Mutex
	cached []frame // guarded by mu; least recently used first
}

func newFrameCodec() *frameCodec {
	return &frameCodec{decoder: sync.OnceValues(func() (*zstd.Decoder, error) {
		// A Raft snapshot brings files from another voter. Limit the decoder's memory, or a decompression bomb could
		// exhaust it.
		return zstd.NewReader(nil, zstd.WithDecoderConcurrency(decodersMax), zstd.WithDecoderMaxMemory(frameBytesMax))
	})}
}

// packer is the scratch memory for packing, about 1 MiB. Segments can be smaller than that, so it is reused.
type packer struct {
	encoder                *zstd.Encoder
	plain, packed, decoded []byte
}

// takePacker returns a packer that the caller may put into c.packers afterward.
func (c *frameCodec) takePacker() (*packer, error) {
	if p, ok := c.packers.Get().(*packer); ok {
		return p, nil
	}

	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(frameBytesMax), zstd.WithAllLitEntropyCompression(true), zstd.WithLowerEncoderMem(true))
	return &packer{encoder: encoder, plain: make([]byte, frameBytesMax)}, err
}

// packSegment compresses the first size bytes of the reader into a packed segment: a file of zstd frames that can be
// read one by one, each with frameBytes of input. It does not sync the output.
func (c *frameCodec) packSegment(ctx context.Context, to io.WriterAt, from io.Reader, size, frameBytes int64) error {
	scratch, err := c.takePacker()
	if err != nil {
		return err
	}
	defer c.packers.Put(scratch)

	// The frames follow the header, which has the frame size, the offset of each frame, and the end offset.
	frameCount := (size + frameBytes - 1) / frameBytes
	offset := (frameCount + 2) * packedNumberBytes
	header := appendPackedNumber(appendPackedNumber(nil, frameBytes), offset)
	for remaining := size; remaining > 0; remaining -= frameBytes {
		plain := scratch.plain[:min(remaining, frameBytes)]
		_, err := io.ReadFull(from, plain)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}

		// Decode each frame again. Every node packs the same entries and then deletes the original, so a bug in the
		// encoder would destroy all copies.
		scratch.packed = scratch.encoder.EncodeAll(plain, scratch.packed[:0])
		scratch.decoded, err = c.decodeFrame(scratch.decoded, scratch.packed, int64(len(plain)))
		if err != nil || !bytes.Equal(scratch.decoded, plain) {
			return errors.Join(errors.New("a frame does not decode to what was encoded"), err)
		}

		if _, err := to.WriteAt(scratch.packed, offset); err != nil {
			return err
		}
		offset += int64(len(scratch.packed))
		header = appendPackedNumber(header, offset)
	}

	_, err = to.WriteAt(header, 0)
	return err
}

// appendPackedNumber appends a number to the header of a packed segment.
func appendPackedNumber(b []byte, n int64) []byte {
	return binary.BigEndian.AppendUint32(b, uint32(n)) // #nosec G115 -- a segment has at most 64 MiB
}

// readNumberPair reads numbers i and i+1 from the header of a packed (compressed) segment file. The header has the
// uncompressed frame size, followed by the offsets of the frames.
func readNumberPair(file io.ReaderAt, i int64) (first, second int64, err error) {
	var b [2 * packedNumberBytes]byte
	_, err = file.ReadAt(b[:], i*packedNumberBytes)
	return int64(binary.BigEndian.Uint32(b[:])), int64(binary.BigEndian.Uint32(b[packedNumberBytes:])), err
}

// decodeFrame decompresses packed into buffer, which may be nil. It returns errBadFrame if the frame is invalid or does
// not decode to exactly size bytes.
func (c *frameCodec) decodeFrame(buffer, packed []byte, size int64) ([]byte, error) {
	decoder, err := c.decoder()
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

// loadFrame reads and decompresses the zstd frame that contains offset. file is the compressed form of seg, one segment
// of a larger file, and offset is relative to that whole uncompressed file. If file is damaged, the error is
// errBadFrame or io.EOF.
func (c *frameCodec) loadFrame(file io.ReaderAt, seg segment, offset int64) (frame, error) {
	// The header has the uncompressed frame size, followed by the offsets of the frames.
	frameBytes, _, err := readNumberPair(file, 0)
	if err != nil {
		return frame{}, err
	}
	if frameBytes < frameBytesMin || frameBytes > frameBytesMax {
		return frame{}, fmt.Errorf("%w: frames of %d bytes", errBadFrame, frameBytes)
	}

	number := (offset - seg.start) / frameBytes
	from, to, err := readNumberPair(file, 1+number)
	if err != nil {
		return frame{}, err
	}

	// The header is untrusted, so check the frame's length before allocating.
	if to <= from || to-from > frameBytes+frameOverheadMax {
		return frame{}, fmt.Errorf("%w: frame spans bytes %d to %d", errBadFrame, from, to)
	}

	packed := make([]byte, to-from)
	if _, err := file.ReadAt(packed, from); err != nil {
		return frame{}, err
	}

	start := seg.start + number*frameBytes
	plain, err := c.decodeFrame(nil, packed, min(frameBytes, seg.end-start))
	return frame{start, plain}, err
}

// readAt copies uncompressed bytes of seg, a file segment that is stored as zstd frames, into b. It starts at offset,
// and stops at the end of that frame at the latest. It returns the number of bytes copied.
func (c *frameCodec) readAt(file io.ReaderAt, seg segment, b []byte, offset int64) (n int, err error) {
	found, ok := c.lookupCache(offset)
	if !ok {
		if found, err = c.loadFrame(file, seg, offset); err != nil {
			return 0, err
		}
		c.addToCache(found)
	}
	return copy(b, found.plain[offset-found.start:]), nil
}

// lookupCache returns the cached frame that contains offset, if any, and marks it as most recently used.
func (c *frameCodec) lookupCache(offset int64) (frame, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for i, cached := range c.cached {
		if offset >= cached.start && offset-cached.start < int64(len(cached.plain)) {
			c.cached = append(slices.Delete(c.cached, i, i+1), cached)
			return cached, true
		}
	}
	return frame{}, false
}

// addToCache caches a decoded frame. If the cache is full, it evicts the least recently used one.
func (c *frameCodec) addToCache(decoded frame) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if len(c.cached) == cachedFramesMax {
		c.cached = slices.Delete(c.cached, 0, 1)
	}
	c.cached = append(c.cached, decoded)
}
