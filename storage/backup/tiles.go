package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"

	"filippo.io/torchwood"
	"github.com/klauspost/compress/gzip"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
)

// tileBytesMax is the size of a tile with the longest entries, each after its length.
const tileBytesMax = torchwood.TileWidth * (2 + merkle.EntryBytesMax)

// Tile returns a tile without compression, and without checking it against a root. No token is needed. The error
// matches [merkle.ErrPruned] for a tile before the backup's start, [wire.ErrNotFound] for a missing file, and
// [audit.ErrInvalid] for one that cannot be decoded.
func (d Dir) Tile(_ context.Context, t tlog.Tile, _ string) ([]byte, error) { return d.tile(t) }

// tile returns a tile. It cuts a wider one to size if the one asked for was replaced by it.
func (d Dir) tile(t tlog.Tile) ([]byte, error) {
	data, missing := d.readTile(t)
	if !errors.Is(missing, wire.ErrNotFound) {
		return data, missing
	}
	if t.W == torchwood.TileWidth {
		return nil, d.explainMissing(t, missing)
	}

	whole, err := d.readTile(d.nextWiderTile(t))
	if errors.Is(err, wire.ErrNotFound) {
		// A run may have replaced that one too, between the listing and the read.
		whole, err = d.readTile(d.nextWiderTile(t))
	}

	switch {
	case errors.Is(err, wire.ErrNotFound):
		return nil, missing
	case err != nil:
		return nil, err
	case t.L >= 0:
		return whole[:min(len(whole), t.W*tlog.HashSize)], nil
	}

	rest := whole
	for range t.W {
		if _, rest, err = torchwood.ReadTileEntry(rest); err != nil {
			return nil, d.damagedTile(t, err)
		}
	}
	return whole[:len(whole)-len(rest)], nil
}

// nextWiderTile returns the next wider partial tile in the directory, or else the full tile.
func (d Dir) nextWiderTile(t tlog.Tile) tlog.Tile {
	found := t
	found.W = torchwood.TileWidth

	files, _ := os.ReadDir(d.tilePath(found) + ".p") // a full tile has no such directory
	for _, file := range files {
		if width, err := strconv.Atoi(file.Name()); err == nil && width > t.W {
			found.W = min(found.W, width)
		}
	}
	return found
}

// computeHashTile returns a tile of hashes from the entries below it, without checking it against a root.
func (d Dir) computeHashTile(t tlog.Tile) (data []byte, err error) {
	if t.L == 0 {
		rest, err := d.tile(tlog.Tile{H: t.H, L: -1, N: t.N, W: t.W})
		for err == nil && len(rest) > 0 {
			var text []byte
			text, rest, err = torchwood.ReadTileEntry(rest)
			data = append(data, new(tlog.RecordHash(text))[:]...)
		}
		return data, err
	}

	for i := range int64(t.W) {
		hashes, err := d.computeHashTile(tlog.Tile{H: t.H, L: t.L - 1, N: t.N<<t.H + i, W: torchwood.TileWidth})
		if err != nil {
			return nil, err
		}
		data = append(data, new(rootOf(hashes))[:]...)
	}
	return data, nil
}

// rootOf returns the Merkle root over the hashes of a full tile.
func rootOf(hashes []byte) (root tlog.Hash) {
	if len(hashes) <= tlog.HashSize {
		copy(root[:], hashes)
		return root
	}
	half := len(hashes) / 2
	return tlog.NodeHash(rootOf(hashes[:half]), rootOf(hashes[half:]))
}

func (d Dir) tilePath(t tlog.Tile) string { return d.path(torchwood.TilePath(t)) }

func (d Dir) damagedTile(t tlog.Tile, why error) error {
	return invalidf("%s is damaged: %w", d.tilePath(t), why)
}

// readTile reads the file of exactly this tile.
func (d Dir) readTile(t tlog.Tile) ([]byte, error) {
	data, err := d.read(torchwood.TilePath(t))
	if err != nil || t.L >= 0 {
		return data, err
	}

	plain, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		// The file ends with the size of its content. Growing the buffer would cost as much as filling it.
		size := min(binary.LittleEndian.Uint32(data[len(data)-4:]), tileBytesMax)
		whole := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
		_, err = whole.ReadFrom(io.LimitReader(plain, tileBytesMax+1))
		data = whole.Bytes()
	}
	if len(data) > tileBytesMax {
		err = fmt.Errorf("tile exceeds the limit of %d bytes", tileBytesMax)
	}
	if err != nil {
		return nil, d.damagedTile(t, err)
	}
	return data, nil
}

// putTile writes a tile that was checked, unless it is there. A full tile replaces the partial ones.
func (d Dir) putTile(t tlog.Tile, data []byte) error {
	if there, err := d.readTile(t); err != nil || !bytes.Equal(there, data) {
		if t.L < 0 {
			data = Compress(data)
		}
		if err := replaceFile(d.tilePath(t), data); err != nil {
			return err
		}
	}

	if t.W < torchwood.TileWidth {
		return nil
	}
	return os.RemoveAll(d.tilePath(t) + ".p")
}

var compressors sync.Pool //nolint:gochecknoglobals // scratch memory

// Compress returns a tile of entries with gzip, as a backup stores it and a node sends it.
func Compress(tile []byte) []byte {
	writer, isReused := compressors.Get().(*gzip.Writer)
	if !isReused {
		writer, _ = gzip.NewWriterLevel(nil, gzip.BestSpeed) // most of an entry is either repeated or random
	}
	defer compressors.Put(writer)

	packed := bytes.NewBuffer(make([]byte, 0, len(tile)/3))
	writer.Reset(packed)

	// Writing to memory cannot fail.
	_, _ = writer.Write(tile)
	_ = writer.Close()
	return packed.Bytes()
}

// invalidf returns an [*audit.InvalidError].
func invalidf(format string, args ...any) error {
	return &audit.InvalidError{Cause: fmt.Errorf(format, args...)}
}
