package follow

import (
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/protocol/merkle"
)

// filePosition is a place in the file of a snapshot.
type filePosition struct {
	_      struct{} `cbor:",toarray"`
	Size   int64    // entries that the snapshot covers, which names it
	Offset int64    // in bytes
}

func (p *filePosition) check() error {
	if !inRange(p.Size, 0, merkle.SizeMax) || !inRange(p.Offset, 0, snapshot.BytesMax) {
		return fmt.Errorf("%w: byte %d of a snapshot of %d entries", ErrMalformed, p.Offset, p.Size)
	}
	return nil
}

// filePart is a part of the file of a snapshot.
type filePart struct {
	_     struct{} `cbor:",toarray"`
	At    filePosition
	Total int64 // bytes of the whole file
	Data  []byte
}

func (p *filePart) end() int64 { return p.At.Offset + int64(len(p.Data)) }

func (p *filePart) check() error {
	if err := p.At.check(); err != nil {
		return err
	}
	if p.Total > snapshot.BytesMax || p.end() > p.Total {
		return fmt.Errorf("%w: bytes up to %d of a snapshot of %d bytes (limit %d)",
			ErrMalformed, p.end(), p.Total, snapshot.BytesMax)
	}
	return nil
}

// wireBatch is a [fsm.Batch] without its entries, which are the frame's. Each list of hashes is one byte string.
type wireBatch struct {
	_                   struct{} `cbor:",toarray"`
	From                int64
	Edge, Hashes, Proof []byte
}

func batchFrame(b *fsm.Batch) *frame {
	return &frame{
		Kind:    frameBatch,
		Entries: b.Entries,
		Batch: &wireBatch{
			From: b.From, Edge: joinHashes(b.Edge), Hashes: joinHashes(b.Hashes), Proof: joinHashes(b.Proof),
		},
	}
}

// toBatch may be called after check.
func (f *frame) toBatch() *fsm.Batch {
	return &fsm.Batch{
		From:    f.Batch.From,
		Edge:    splitHashes(f.Batch.Edge),
		Hashes:  splitHashes(f.Batch.Hashes),
		Entries: f.Entries,
		Proof:   splitHashes(f.Batch.Proof),
	}
}

// check leaves the content to the importer, which verifies it.
func (b *wireBatch) check() error {
	for _, list := range [][]byte{b.Edge, b.Hashes, b.Proof} {
		if len(list)%tlog.HashSize != 0 {
			return fmt.Errorf("%w: invalid hash list of %d bytes", ErrMalformed, len(list))
		}
	}
	return nil
}

func joinHashes(hashes []merkle.Hash) []byte {
	joined := make([]byte, 0, len(hashes)*tlog.HashSize)
	for i := range hashes {
		joined = append(joined, hashes[i][:]...)
	}
	return joined
}

func splitHashes(joined []byte) (hashes []merkle.Hash) {
	for h := range slices.Chunk(joined, tlog.HashSize) {
		hashes = append(hashes, merkle.Hash(h))
	}
	return hashes
}
