// Package snapshot writes the state at a certified checkpoint to a file that can bootstrap another replica.
//
// The receiver trusts nothing but its latest federation document. [Import] lets the light client verify the file's
// certificate, and compares the records with the certified state. A [Dir] keeps the latest two files.
//
// A file has no entries: the receiver fetches those since the horizon, see [fsm.Import]. It has no texts, locks or
// evidence either, because no certificate covers them. So a voter cannot start from it, and needs a Raft snapshot. The
// package has no network.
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

// BytesMax is the most bytes of a file. A session takes about 400, and an agent 700.
const BytesMax int64 = 16 << 30

// ErrInvalid is returned for a file that is damaged or forged.
var ErrInvalid = fsm.ErrSnapshot

// A file is a sequence of frames. Each has its kind in one byte, the length of its key in two and that of its value in
// four, then the key and the value. Numbers are big-endian. The kinds come in this order.
const (
	frameHeader   = 'H' // key: format ‖ number of the seal ‖ horizon, 8 bytes each; value: the certificate
	frameAdoption = 'A' // value: how a document became active, oldest first
	frameRecord   = 'R' // an [fsm.SnapshotRecord]
	frameEnd      = 'E' // value: SHA-256 of all frames before; it finds damage, not forgery

	frameHeadBytes = 1 + 2 + 4
	format         = "bizra-snapshot/v1\n"
)

// Info describes a file. It is what the file claims: only [Import] verifies anything.
type Info struct {
	checkpoint.Checkpoint
	Certificate []byte
	Horizon     int64
	Bytes       int64 // of the file; 0 from [ReadInfo]

	sealNumber int64
}

// First returns the first entry that an import of the snapshot needs.
func (i Info) First() int64 { return i.Horizon >> ledger.TileHeight << ledger.TileHeight }

// Write writes the snapshot at the latest certified seal of a view. It returns [fsm.ErrNoSeal] if the machine does not
// have that state, which the next certificate mends.
func Write(ctx context.Context, to io.Writer, view *fsm.View) error {
	return view.AtCertified(func(at *fsm.View, seal *entry.Seal) error {
		certificate, err := view.Certificate(seal.Number)
		if err != nil {
			return err
		}

		key, err := binary.Append([]byte(format), binary.BigEndian, []int64{seal.Number, at.Horizon()})
		if err != nil {
			return err
		}

		w := newWriter(to)
		if err := errors.Join(w.frame(frameHeader, key, certificate), w.adoptions(at)); err != nil {
			return err
		}

		writeRecord := func(r fsm.SnapshotRecord) error { return w.frame(frameRecord, r.Key, r.Value) }
		if err := at.Export(ctx, writeRecord); err != nil {
			return err
		}
		return w.end()
	})
}

type writer struct {
	to   *bufio.Writer
	sum  hash.Hash
	left int64 // bytes until the limit
}

func newWriter(to io.Writer) *writer {
	return &writer{to: bufio.NewWriter(to), sum: sha256.New(), left: BytesMax}
}

func (w *writer) frame(kind byte, key, value []byte) error {
	head := binary.BigEndian.AppendUint16([]byte{kind}, uint16(len(key))) //nolint:gosec // the store limits keys
	head = binary.BigEndian.AppendUint32(head, uint32(len(value)))        //nolint:gosec // and values
	frame := slices.Concat(head, key, value)

	w.left -= int64(len(frame))
	if w.left < 0 {
		return fmt.Errorf("the state exceeds the snapshot limit of %d GiB: lower limits.history_days", BytesMax>>30)
	}

	w.sum.Write(frame)
	_, err := w.to.Write(frame)
	return err
}

func (w *writer) adoptions(at *fsm.View) error {
	var newestFirst [][]byte
	if err := at.Documents().Adoptions(func(a *entry.Adoption) bool {
		newestFirst = append(newestFirst, a.AppendCanonical(nil))
		return true
	}); err != nil {
		return err
	}

	for _, text := range slices.Backward(newestFirst) {
		if err := w.frame(frameAdoption, nil, text); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) end() error {
	if err := w.frame(frameEnd, nil, w.sum.Sum(nil)); err != nil {
		return err
	}
	return w.to.Flush()
}

// reader reads the frames of an untrusted file.
type reader struct {
	from *bufio.Reader
	sum  hash.Hash
	left int64 // bytes until the limit

	// The current frame:
	kind       byte
	key, value []byte
}

func newReader(from io.Reader) *reader {
	return &reader{from: bufio.NewReader(from), sum: sha256.New(), left: BytesMax}
}

// next reads a frame. At the last one, it checks the sum of the file.
func (r *reader) next() error {
	head, err := r.read(frameHeadBytes)
	if err != nil {
		return err
	}

	keyBytes := int64(binary.BigEndian.Uint16(head[1:]))
	valueBytes := int64(binary.BigEndian.Uint32(head[3:]))
	if keyBytes > store.KeyBytesMax || valueBytes > store.ValueBytesMax {
		return fmt.Errorf("%w: a frame has a key of %d bytes and a value of %d", ErrInvalid, keyBytes, valueBytes)
	}

	body, err := r.read(keyBytes + valueBytes)
	if err != nil {
		return err
	}
	r.kind = head[0]
	r.key = body[:keyBytes]
	r.value = body[keyBytes:]
	if r.kind == frameEnd {
		return r.checkEnd()
	}

	r.sum.Write(head)
	r.sum.Write(body)
	return nil
}

func (r *reader) read(count int64) ([]byte, error) {
	r.left -= count
	if r.left < 0 {
		return nil, fmt.Errorf("%w: size exceeds the limit of %d GiB", ErrInvalid, BytesMax>>30)
	}

	data := make([]byte, count)
	_, err := io.ReadFull(r.from, data)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, fmt.Errorf("%w: unexpected end of file", ErrInvalid)
	}
	return data, err
}

func (r *reader) checkEnd() error {
	if len(r.key) > 0 || !bytes.Equal(r.value, r.sum.Sum(nil)) {
		return fmt.Errorf("%w: checksum mismatch", ErrInvalid)
	}

	_, err := r.from.ReadByte()
	switch {
	case err == nil:
		return fmt.Errorf("%w: unexpected trailing data", ErrInvalid)
	case errors.Is(err, io.EOF):
		return nil
	}
	return err
}

func (r *reader) header() (Info, error) {
	if err := r.next(); err != nil {
		return Info{}, err
	}

	var numbers struct{ Seal, Horizon int64 }
	rest, known := bytes.CutPrefix(r.key, []byte(format))
	used, err := binary.Decode(rest, binary.BigEndian, &numbers)
	if r.kind != frameHeader || !known || err != nil || used != len(rest) {
		return Info{}, fmt.Errorf("%w: expected format %q; a newer version of bizra may be able to read it",
			ErrInvalid, format)
	}

	point, err := checkpoint.ParseUnverified(r.value)
	if err != nil {
		return Info{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if numbers.Horizon < 0 || numbers.Horizon >= point.Size {
		return Info{}, fmt.Errorf("%w: its horizon is entry %d of %d", ErrInvalid, numbers.Horizon, point.Size)
	}
	return Info{Checkpoint: *point, Certificate: r.value, Horizon: numbers.Horizon, sealNumber: numbers.Seal}, nil
}

// records yields the records from the current frame to the end of the file.
func (r *reader) records(yield func(fsm.SnapshotRecord, error) bool) {
	var err error
	for err == nil && r.kind == frameRecord {
		if !yield(fsm.SnapshotRecord{Key: r.key, Value: r.value}, nil) {
			return
		}
		err = r.next()
	}

	if err == nil && r.kind != frameEnd {
		err = fmt.Errorf("%w: unexpected frame of kind %q", ErrInvalid, r.kind)
	}
	if err != nil {
		yield(fsm.SnapshotRecord{}, err)
	}
}

// ReadInfo reads the beginning of a file. It returns [ErrInvalid] if that is malformed.
func ReadInfo(file io.Reader) (Info, error) { return newReader(file).header() }

// Check reads a whole file, and returns [ErrInvalid] if it is incomplete or damaged. It does not find a forgery.
func Check(file io.Reader) (Info, error) {
	r := newReader(file)
	info, err := r.header()
	for err == nil && r.kind != frameEnd {
		err = r.next()
	}

	info.Bytes = BytesMax - r.left
	return info, err
}

// KeptEntries visits the entries that a file's state keeps, oldest first. It returns [ErrInvalid] if the file is
// damaged, and does not find a forgery.
func KeptEntries(file io.Reader, visit func(*entry.Entry) error) error {
	r := newReader(file)
	_, err := r.header()
	for err == nil && r.kind != frameEnd {
		text, isKept := fsm.SnapshotRecord{Key: r.key, Value: r.value}.KeptEntry()
		if isKept && r.kind == frameRecord {
			kept, err := entry.Parse(text)
			if err != nil {
				return fmt.Errorf("%w: %w", ErrInvalid, err)
			}
			if err := visit(kept); err != nil {
				return err
			}
		}
		err = r.next()
	}
	return err
}
