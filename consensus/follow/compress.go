package follow

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"
	pool "github.com/libp2p/go-buffer-pool"

	"github.com/bizra/bizra/p2p"
)

// Each frame is compressed independently, so that all followers at one position share the work, and an idle stream
// holds no compressor state.

const compressedEntriesMin = 4 // fewer entries have too little in common

//nolint:gochecknoglobals // Scratch memory of about 1 MiB each, which the nodes of a simulation must share.
var compressors sync.Pool

// decompressors has a decoder for each concurrent call. With one shared decoder, which decodes only a few frames at a
// time, a region that sends costly frames would hold up the frames of all others.
//
//nolint:gochecknoglobals // Scratch memory, like compressors.
var decompressors sync.Pool

// plainBytesUsual is enough for the encoded entries of a usual frame.
const plainBytesUsual = 2 * frameEntriesBytes

func newCompressor() (*zstd.Encoder, error) {
	return zstd.NewWriter(nil,
		zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithEncoderConcurrency(1), // starts no goroutine
		zstd.WithWindowSize(frameEntriesBytes),
		zstd.WithLowerEncoderMem(true),
		zstd.WithEncoderCRC(false), // the transport authenticates every byte
	)
}

// takeDecompressor returns a decoder that the caller may put into decompressors afterward. It starts no goroutine.
func takeDecompressor() (*zstd.Decoder, error) {
	if decoder, ok := decompressors.Get().(*zstd.Decoder); ok {
		return decoder, nil
	}

	// Limit the decompressed size, because a Byzantine peer could send a compression bomb.
	return zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(FrameBytesMax))
}

// compress sets f.Compressed to the zstd encoding of f.Entries, unless there are too few of them. Call it before the
// frame is shared between streams.
func (f *frame) compress() error {
	if len(f.Entries) < compressedEntriesMin {
		return nil
	}

	plain, err := p2p.Marshal(f.Entries)
	if err != nil {
		return err
	}

	w, ok := compressors.Get().(*zstd.Encoder)
	if !ok {
		if w, err = newCompressor(); err != nil {
			return err
		}
	}
	defer compressors.Put(w)

	// EncodeAll would create a channel, which ties a pooled encoder to one simulation's synctest bubble.
	var out bytes.Buffer
	w.ResetContentSize(&out, int64(len(plain)))
	_, err = w.Write(plain)
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}

	f.Compressed = out.Bytes()
	return nil
}

// wireForm returns the frame as it is sent: f itself, or a copy without the plain entries if f has compressed ones.
func (f *frame) wireForm() *frame {
	if len(f.Compressed) == 0 {
		return f
	}

	sent := *f
	sent.Entries = nil
	return &sent
}

// encode caches the wire encoding of a frame, so that all streams that send it encode it only once. The frame must not
// change afterward.
func (f *frame) encode() error {
	var out bytes.Buffer
	if err := f.writeTo(&out); err != nil {
		return err
	}

	f.encoded = out.Bytes()
	return nil
}

// writeTo writes the frame to out as one message. It uses the cached encoding if there is one.
func (f *frame) writeTo(out io.Writer) error {
	if f.encoded == nil {
		return p2p.WriteMessage(out, FrameBytesMax, f.wireForm())
	}

	if _, err := out.Write(f.encoded); err != nil {
		return fmt.Errorf("write message: %w", err)
	}
	return nil
}

// decompressAndCheck restores the entries of a received frame if they are compressed, and then validates the frame.
func (f *frame) decompressAndCheck() error {
	if len(f.Compressed) == 0 {
		return f.check()
	}
	if len(f.Entries) > 0 {
		return fmt.Errorf("%w: frame contains both plain and compressed entries", ErrMalformed)
	}

	decoder, err := takeDecompressor()
	if err != nil {
		return err
	}
	defer decompressors.Put(decoder)

	buffer := pool.Get(plainBytesUsual)
	defer pool.Put(buffer) // Unmarshal copies the entries

	plain, err := decoder.DecodeAll(f.Compressed, buffer[:0])
	if err != nil {
		return fmt.Errorf("%w: compressed entries: %w", ErrMalformed, err)
	}
	if err := p2p.Unmarshal(plain, &f.Entries); err != nil {
		return err
	}

	f.Compressed = nil
	return f.check()
}
