package follow

import (
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/protocol/merkle"
)

// filePosition is an offset in the file of a snapshot.
type filePosition struct {
	_      struct{} `cbor:",toarray"`
	Size   int64    // number of entries that the snapshot covers, which identifies it
	Offset int64    // in bytes
}

// check returns [ErrMalformed] if the size or the offset is out of range.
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

// end returns the offset after the part's last byte.
func (p *filePart) end() int64 { return p.At.Offset + int64(len(p.Data)) }

// check returns [ErrMalformed] unless the part lies within a snapshot of permitted size.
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

// wireBatch is a [fsm.Batch] without its entries, which travel in the frame's Entries field. Each list of hashes is
// concatenated into one byte string.
type wireBatch struct {
	_                   struct{} `cbor:",toarray"`
	From                int64
	Edge, Hashes, Proof []byte
}

// batchFrame returns the frame that carries b.
func batchFrame(b *fsm.Batch) *frame {
	return &frame{
		Kind:    frameBatch,
		Entries: b.Entries,
		Batch: &wireBatch{
			From: b.From, Edge: joinHashes(b.Edge), Hashes: joinHashes(b.Hashes), Proof: joinHashes(b.Proof),
		},
	}
}

// toBatch returns the batch that a batch frame carries. The frame must have passed check.
func (f *frame) toBatch() *fsm.Batch {
	return &fsm.Batch{
		From:    f.Batch.From,
		Edge:    splitHashes(f.Batch.Edge),
		Hashes:  splitHashes(f.Batch.Hashes),
		Entries: f.Entries,
		Proof:   splitHashes(f.Batch.Proof),
	}
}

// check returns [ErrMalformed] unless each list is a whole number of hashes. The importer verifies their content.
func (b *wireBatch) check() error {
	for _, list := range [][]byte{b.Edge, b.Hashes, b.Proof} {
		if len(list)%tlog.HashSize != 0 {
			return fmt.Errorf("%w: invalid hash list of %d bytes", ErrMalformed, len(list))
		}
	}
	return nil
}

// joinHashes concatenates hashes.
func joinHashes(hashes []merkle.Hash) []byte {
	joined := make([]byte, 0, len(hashes)*tlog.HashSize)
	for i := range hashes {
		joined = append(joined, hashes[i][:]...)
	}
	return joined
}

// splitHashes undoes joinHashes. The length of joined must be a multiple of the hash size.
func splitHashes(joined []byte) (hashes []merkle.Hash) {
	for h := range slices.Chunk(joined, tlog.HashSize) {
		hashes = append(hashes, merkle.Hash(h))
	}
	return hashes
}
