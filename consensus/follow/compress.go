package follow

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/flate"

	"github.com/bizra/bizra/p2p"
)

// Each frame is compressed by itself, so that all followers at one position share the work, and an idle stream needs
// no memory.

const (
	compressedEntriesMin = 4 // fewer entries have too little in common
	compressionLevel     = 4
)

//nolint:gochecknoglobals // Scratch memory of about 1 MiB each, which the nodes of a simulation must share.
var compressors sync.Pool

// compress prepares the form in which a frame's entries are sent. Call it before the frame is shared.
func (f *frame) compress() error {
	if len(f.Entries) < compressedEntriesMin {
		return nil
	}

	plain, err := p2p.Marshal(f.Entries)
	if err != nil {
		return err
	}

	w, ok := compressors.Get().(*flate.Writer)
	if !ok {
		if w, err = flate.NewWriter(nil, compressionLevel); err != nil {
			return err
		}
	}
	defer compressors.Put(w)

	var out bytes.Buffer
	w.Reset(&out)
	_, err = w.Write(plain)
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}

	f.Compressed = out.Bytes()
	return nil
}

// onWire returns the frame as it is sent: without the plain entries if it has compressed ones.
func (f *frame) onWire() *frame {
	if len(f.Compressed) == 0 {
		return f
	}

	sent := *f
	sent.Entries = nil
	return &sent
}

// unpack restores the entries of a frame that has arrived, and checks the frame.
func (f *frame) unpack() error {
	if len(f.Compressed) == 0 {
		return f.check()
	}
	if len(f.Entries) > 0 {
		return fmt.Errorf("%w: a frame with both plain and compressed entries", ErrMalformed)
	}

	plain, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(f.Compressed)), FrameBytesMax+1))
	if err != nil {
		return fmt.Errorf("%w: compressed entries: %w", ErrMalformed, err)
	}
	if len(plain) > FrameBytesMax {
		return fmt.Errorf("%w: compressed entries of more than %d bytes", ErrMalformed, FrameBytesMax)
	}
	if err := p2p.Unmarshal(plain, &f.Entries); err != nil {
		return err
	}

	f.Compressed = nil
	return f.check()
}
