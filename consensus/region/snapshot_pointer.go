package region

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/p2p"
)

const (
	pointerVersion   = 1
	pointerBytesMax  = 64 << 10
	serverIDBytesMax = 256 // bytes of an ID or an address
)

// snapshotPointer is a Raft snapshot. It holds no copy of the state, and only asserts that the state store on disk has
// applied at least the index Applied.
type snapshotPointer struct {
	Index              uint64 // the last Raft index that the snapshot covers
	Term               uint64
	Configuration      raft.Configuration
	ConfigurationIndex uint64
	Applied            uint64 // last command applied; lower than Index after barriers and configurations
	StateBytes         int64  // approximate size of the state store
}

// pointerCBOR is the encoding of a [snapshotPointer].
type pointerCBOR struct {
	_                  struct{} `cbor:",toarray"`
	Index, Term        uint64
	Servers            []serverCBOR
	ConfigurationIndex uint64
	Applied            uint64
	StateBytes         int64
}

type serverCBOR struct {
	_        struct{} `cbor:",toarray"`
	Suffrage uint8
	ID       string
	Address  string
}

// encode returns the file format of this snapshot metadata: a version byte, CBOR, and the SHA-256 of both.
func (p *snapshotPointer) encode() ([]byte, error) {
	c := pointerCBOR{
		Index:              p.Index,
		Term:               p.Term,
		ConfigurationIndex: p.ConfigurationIndex,
		Applied:            p.Applied,
		StateBytes:         p.StateBytes,
	}

	for _, s := range p.Configuration.Servers {
		c.Servers = append(c.Servers, serverCBOR{
			Suffrage: uint8(s.Suffrage), //nolint:gosec // three values
			ID:       string(s.ID),
			Address:  string(s.Address),
		})
	}

	body, err := p2p.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode a snapshot pointer: %w", err)
	}

	b := append([]byte{pointerVersion}, body...)
	sum := sha256.Sum256(b)
	return append(b, sum[:]...), nil
}

// decodePointer decodes and validates a snapshot pointer, the metadata that stands for a Raft snapshot, as
// [snapshotPointer.encode] wrote it. The error matches errDamaged if the size or the checksum is wrong.
func decodePointer(b []byte) (*snapshotPointer, error) {
	if len(b) < 1+sha256.Size || len(b) > pointerBytesMax {
		return nil, fmt.Errorf("invalid snapshot pointer of %d bytes: %w", len(b), errDamaged)
	}

	body := b[:len(b)-sha256.Size]
	stored := b[len(b)-sha256.Size:]
	if sum := sha256.Sum256(body); !bytes.Equal(sum[:], stored) {
		return nil, fmt.Errorf("snapshot pointer checksum mismatch: %w", errDamaged)
	}
	if b[0] != pointerVersion {
		return nil, fmt.Errorf("unsupported snapshot pointer version %d; this binary supports version %d",
			b[0], pointerVersion)
	}

	var c pointerCBOR
	if err := p2p.Unmarshal(body[1:], &c); err != nil {
		return nil, fmt.Errorf("decode a snapshot pointer: %w", err)
	}

	p := &snapshotPointer{
		Index:              c.Index,
		Term:               c.Term,
		ConfigurationIndex: c.ConfigurationIndex,
		Applied:            c.Applied,
		StateBytes:         c.StateBytes,
	}

	for _, s := range c.Servers {
		p.Configuration.Servers = append(p.Configuration.Servers,
			raft.Server{
				Suffrage: raft.ServerSuffrage(s.Suffrage),
				ID:       raft.ServerID(s.ID),
				Address:  raft.ServerAddress(s.Address),
			})
	}

	if err := p.validate(); err != nil {
		return nil, err
	}
	return p, nil
}

// validate returns an error if the snapshot's indexes are inconsistent, or its configuration is empty or malformed.
func (p *snapshotPointer) validate() error {
	switch {
	case p.Index == 0 || p.Term == 0:
		return fmt.Errorf("invalid snapshot pointer at index %d, term %d", p.Index, p.Term)
	case p.Applied > p.Index:
		return fmt.Errorf("snapshot pointer at index %d refers to the state at %d", p.Index, p.Applied)
	case p.ConfigurationIndex > p.Index:
		return fmt.Errorf("invalid snapshot pointer at index %d with the configuration of %d",
			p.Index, p.ConfigurationIndex)
	case p.StateBytes < 0:
		return fmt.Errorf("invalid snapshot pointer with a state of %d bytes", p.StateBytes)
	case len(p.Configuration.Servers) == 0:
		return errors.New("invalid snapshot pointer without servers")
	}

	for _, s := range p.Configuration.Servers {
		tooLong := len(s.ID) > serverIDBytesMax || len(s.Address) > serverIDBytesMax
		if len(s.ID) == 0 || tooLong || s.Suffrage > raft.Staging {
			return fmt.Errorf("invalid snapshot pointer with the server %q", truncateForLog([]byte(s.ID)))
		}
	}

	return nil
}

// meta returns the pointer as Raft's snapshot metadata.
func (p *snapshotPointer) meta(id string, size int64) *raft.SnapshotMeta {
	return &raft.SnapshotMeta{
		Version: 1, ID: id, Index: p.Index, Term: p.Term, Configuration: p.Configuration.Clone(),
		ConfigurationIndex: p.ConfigurationIndex, Size: size,
	}
}

// writePointer durably writes a snapshot pointer, the metadata that stands for a Raft snapshot, to a file.
func (d *disk) writePointer(path string, p *snapshotPointer) error {
	if err := p.validate(); err != nil {
		return err
	}
	b, err := p.encode()
	if err != nil {
		return err
	}
	return d.writeFile(path, b)
}

// readPointer reads a snapshot pointer, the metadata that stands for a Raft snapshot, from a file. It returns nil if
// there is none.
func readPointer(path string) (*snapshotPointer, error) {
	b, err := os.ReadFile(path) //nolint:gosec // in the node's data directory
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the snapshot pointer: %w", err)
	}

	p, err := decodePointer(b)
	if err != nil {
		return nil, fmt.Errorf("read the snapshot pointer %s: %w", path, err)
	}
	return p, nil
}
