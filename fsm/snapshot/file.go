// Package snapshot writes the state at a certified checkpoint to a file that can bootstrap another replica.
//
// The receiver trusts nothing but its latest federation document. [Import] lets the light client verify the file's
// certificate, and compares the records with the certified state. A [Dir] keeps the latest two files.
//
// A file has no entries: the receiver fetches those since the horizon, see [fsm.Import]. It has no attachments,
// locks or evidence either, because no certificate covers them. So a voter cannot start from it, and needs a Raft
// snapshot. The package does not use the network.
package snapshot

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// BytesMax is the maximum size of a file. A session takes about 400 bytes, and an agent 700.
const BytesMax int64 = 16 << 30

// ErrInvalid is returned for a file that is damaged or forged.
var ErrInvalid = fsm.ErrSnapshot

// A file is a sequence of frames. Each has its kind in one byte, the length of its key in two and that of its value in
// four, then the key and the value. Numbers are big-endian. The kinds come in this order.
const (
	frameHeader   = 'H' // key: format ‖ number of the checkpoint ‖ horizon, 8 bytes each; value: the certificate
	frameAdoption = 'A' // value: how a document became active, oldest first
	frameRecord   = 'R' // an [fsm.SnapshotRecord]
	frameEnd      = 'E' // value: SHA-256 of all frames before; it detects damage, not forgery

	framePrefixBytes = 1 + 2 + 4
	formatMagic      = "bizra-snapshot/v1\n"
)

// Info describes a snapshot file, as the file itself claims. Only [Import] verifies these claims.
type Info struct {
	checkpoint.Checkpoint
	Certificate []byte
	Horizon     int64
	Bytes       int64 // size of the file; 0 from [ReadInfo]

	checkpointNumber int64
}

// First returns the index of the first entry that an import of the snapshot needs: the start of the tile that contains
// the horizon.
func (i Info) First() int64 { return i.Horizon >> ledger.TileHeight << ledger.TileHeight }

// Write writes a snapshot file of the state at the view's latest certified checkpoint. It returns [fsm.ErrNoCheckpoint]
// if the machine does not have that state. It can then succeed after the next such checkpoint.
func Write(ctx context.Context, to io.Writer, view *fsm.View) error {
	return view.WithCertifiedView(func(certified *fsm.View, unsigned *entry.UnsignedCheckpoint) error {
		certificate, err := view.Certificate(unsigned.Number)
		if err != nil {
			return err
		}

		// The header has the horizon, which tells a receiver from which entry on it needs the ledger.
		key, err := binary.Append([]byte(formatMagic), binary.BigEndian, []int64{unsigned.Number, certified.Horizon()})
		if err != nil {
			return err
		}

		w := newFrameWriter(to)
		if err := errors.Join(w.writeFrame(frameHeader, key, certificate), w.writeAdoptions(certified)); err != nil {
			return err
		}

		writeRecord := func(r fsm.SnapshotRecord) error { return w.writeFrame(frameRecord, r.Key, r.Value) }
		if err := certified.Export(ctx, writeRecord); err != nil {
			return err
		}
		return w.finish()
	})
}

// frameWriter writes the frames of a snapshot file, and computes their checksum.
type frameWriter struct {
	out       *bufio.Writer
	checksum  hash.Hash
	remaining int64 // bytes left until BytesMax
}

func newFrameWriter(to io.Writer) *frameWriter {
	return &frameWriter{out: bufio.NewWriter(to), checksum: sha256.New(), remaining: BytesMax}
}

// writeFrame writes one frame and adds it to the checksum. It returns an error if the file would exceed [BytesMax].
func (w *frameWriter) writeFrame(kind byte, key, value []byte) error {
	prefix := binary.BigEndian.AppendUint16([]byte{kind}, uint16(len(key))) //nolint:gosec // the store limits keys
	prefix = binary.BigEndian.AppendUint32(prefix, uint32(len(value)))      //nolint:gosec // and values
	frame := slices.Concat(prefix, key, value)

	w.remaining -= int64(len(frame))
	if w.remaining < 0 {
		return fmt.Errorf("the state exceeds the snapshot limit of %d GiB: lower limits.history_days", BytesMax>>30)
	}

	w.checksum.Write(frame)
	_, err := w.out.Write(frame)
	return err
}

// writeAdoptions writes one frame for each federation document that the ledger has adopted, oldest first. Each has the
// signatures that made it active, so a receiver can follow the chain from the document that it trusts to the keys that
// signed the snapshot's checkpoint.
func (w *frameWriter) writeAdoptions(view *fsm.View) error {
	var latestFirst [][]byte
	if err := view.Documents().Adoptions(func(a *entry.Adoption) bool {
		latestFirst = append(latestFirst, a.AppendCanonical(nil))
		return true
	}); err != nil {
		return err
	}

	for _, text := range slices.Backward(latestFirst) {
		if err := w.writeFrame(frameAdoption, nil, text); err != nil {
			return err
		}
	}
	return nil
}

// finish writes the end frame, which contains the checksum, and flushes the output.
func (w *frameWriter) finish() error {
	if err := w.writeFrame(frameEnd, nil, w.checksum.Sum(nil)); err != nil {
		return err
	}
	return w.out.Flush()
}

// frameReader reads the frames of an untrusted file.
type frameReader struct {
	in        *bufio.Reader
	checksum  hash.Hash
	remaining int64 // bytes left until BytesMax

	// The current frame:
	kind       byte
	key, value []byte
}

func newFrameReader(from io.Reader) *frameReader {
	return &frameReader{in: bufio.NewReader(from), checksum: sha256.New(), remaining: BytesMax}
}

// readFrame reads the next frame into r.kind, r.key and r.value. At the end frame, it verifies the file's checksum.
func (r *frameReader) readFrame() error {
	prefix, err := r.readBytes(framePrefixBytes)
	if err != nil {
		return err
	}

	keyBytes := int64(binary.BigEndian.Uint16(prefix[1:]))
	valueBytes := int64(binary.BigEndian.Uint32(prefix[3:]))

	// The lengths are untrusted. Check them before allocating, or one frame could claim 4 GiB.
	if keyBytes > store.KeyBytesMax || valueBytes > store.ValueBytesMax {
		return fmt.Errorf("%w: a frame has a key of %d bytes and a value of %d", ErrInvalid, keyBytes, valueBytes)
	}

	body, err := r.readBytes(keyBytes + valueBytes)
	if err != nil {
		return err
	}
	r.kind = prefix[0]
	r.key = body[:keyBytes]
	r.value = body[keyBytes:]
	if r.kind == frameEnd {
		return r.checkEndFrame()
	}

	r.checksum.Write(prefix)
	r.checksum.Write(body)
	return nil
}

// readBytes reads exactly count bytes into a new slice. The error is [ErrInvalid] if the file ends early or exceeds
// [BytesMax].
func (r *frameReader) readBytes(count int64) ([]byte, error) {
	r.remaining -= count
	if r.remaining < 0 {
		return nil, fmt.Errorf("%w: size exceeds the limit of %d GiB", ErrInvalid, BytesMax>>30)
	}

	data := make([]byte, count)
	_, err := io.ReadFull(r.in, data)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, fmt.Errorf("%w: unexpected end of file", ErrInvalid)
	}
	return data, err
}

// checkEndFrame verifies that the current frame has the checksum of all earlier ones, and that nothing follows it.
func (r *frameReader) checkEndFrame() error {
	if len(r.key) > 0 || !bytes.Equal(r.value, r.checksum.Sum(nil)) {
		return fmt.Errorf("%w: checksum mismatch", ErrInvalid)
	}

	_, err := r.in.ReadByte()
	switch {
	case err == nil:
		return fmt.Errorf("%w: unexpected trailing data", ErrInvalid)
	case errors.Is(err, io.EOF):
		return nil
	}
	return err
}

// readHeader reads and parses the first frame of a snapshot file. It has the signed checkpoint, whose signatures it
// does not verify, the checkpoint's number (Seal), and the first entry that an import needs (Horizon).
func (r *frameReader) readHeader() (Info, error) {
	if err := r.readFrame(); err != nil {
		return Info{}, err
	}

	var numbers struct{ Checkpoint, Horizon int64 }
	rest, isKnownFormat := bytes.CutPrefix(r.key, []byte(formatMagic))
	used, err := binary.Decode(rest, binary.BigEndian, &numbers)
	if r.kind != frameHeader || !isKnownFormat || err != nil || used != len(rest) {
		return Info{}, fmt.Errorf("%w: expected format %q; a newer version of bizra may be able to read it",
			ErrInvalid, formatMagic)
	}

	point, err := checkpoint.ParseUnverified(r.value)
	if err != nil {
		return Info{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if numbers.Horizon < 0 || numbers.Horizon >= point.Size {
		return Info{}, fmt.Errorf("%w: its horizon is entry %d of %d", ErrInvalid, numbers.Horizon, point.Size)
	}
	return Info{
		Checkpoint: *point, Certificate: r.value, Horizon: numbers.Horizon, checkpointNumber: numbers.Checkpoint,
	}, nil
}

// yieldRecords is an iterator over the records from the current frame to the end of the file. If the file is damaged or
// has another kind of frame among them, it yields a final error.
func (r *frameReader) yieldRecords(yield func(fsm.SnapshotRecord, error) bool) {
	var err error
	for err == nil && r.kind == frameRecord {
		if !yield(fsm.SnapshotRecord{Key: r.key, Value: r.value}, nil) {
			return
		}
		err = r.readFrame()
	}

	if err == nil && r.kind != frameEnd {
		err = fmt.Errorf("%w: unexpected frame of kind %q", ErrInvalid, r.kind)
	}
	if err != nil {
		yield(fsm.SnapshotRecord{}, err)
	}
}

// ReadInfo reads the header of a file. It returns [ErrInvalid] if the header is malformed.
func ReadInfo(file io.Reader) (Info, error) { return newFrameReader(file).readHeader() }

// Check reads a whole file, and returns [ErrInvalid] if it is incomplete or damaged. It does not detect a forgery.
func Check(file io.Reader) (Info, error) {
	r := newFrameReader(file)
	info, err := r.readHeader()
	for err == nil && r.kind != frameEnd {
		err = r.readFrame()
	}

	info.Bytes = BytesMax - r.remaining
	return info, err
}

// KeptEntries visits the ledger entries of which the snapshot's state keeps a copy so that they survive pruning, such
// as changes of voters, oldest first. It returns [ErrInvalid] if the file is damaged, but does not detect a forgery.
func KeptEntries(file io.Reader, visit func(*entry.Entry) error) error {
	r := newFrameReader(file)
	_, err := r.readHeader()
	for err == nil && r.kind != frameEnd {
		text, isKept := fsm.SnapshotRecord{Key: r.key, Value: r.value}.PermanentEntry()
		if isKept && r.kind == frameRecord {
			kept, err := entry.Parse(text)
			if err != nil {
				return fmt.Errorf("%w: %w", ErrInvalid, err)
			}
			if err := visit(kept); err != nil {
				return err
			}
		}
		err = r.readFrame()
	}
	return err
}
