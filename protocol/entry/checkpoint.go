package entry

import "github.com/bizra/bizra/protocol/checkpoint"

// UnsignedCheckpoint is a checkpoint as a replica computes and stores it, with its number. A voter creates one when it
// applies a seal command, and all replicas compute the same values.
type UnsignedCheckpoint struct {
	_              struct{} `cbor:",toarray"`
	Number         int64    // from 0
	OriginLine     string   // <federation>/<region>
	Size           int64    // number of entries
	Root           [32]byte // RFC 6962 root of these entries
	State          [32]byte // state commitment after these entries
	TimeMillis     int64    // log time
	Document       int64    // version of the active federation document
	DocumentDigest [32]byte
}

// Checkpoint returns the values that the region signs.
func (s *UnsignedCheckpoint) Checkpoint() *checkpoint.Checkpoint {
	return &checkpoint.Checkpoint{
		OriginLine: s.OriginLine, Size: s.Size, Root: s.Root, State: s.State, TimeMillis: s.TimeMillis,
		Document: s.Document, DocumentDigest: s.DocumentDigest,
	}
}

// Body returns the text that the region signs.
func (s *UnsignedCheckpoint) Body() []byte { return s.Checkpoint().Body() }
