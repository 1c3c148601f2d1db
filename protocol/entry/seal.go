package entry

import "github.com/bizra/bizra/protocol/checkpoint"

// Seal is a replicated decision to create a checkpoint, together with its content. All replicas compute the same seal.
type Seal struct {
	_              struct{} `cbor:",toarray"`
	Number         int64    // from 0
	Origin         string   // the origin line: <federation>/<region>
	Size           int64    // number of entries
	Root           [32]byte // RFC 6962 root of these entries
	State          [32]byte // state commitment after these entries
	TimeMillis     int64    // log time
	Document       int64    // version of the active federation document
	DocumentDigest [32]byte
}

// Checkpoint returns the checkpoint that the region signs for this seal, its replicated record of the ledger's size,
// root and state.
func (s *Seal) Checkpoint() *checkpoint.Checkpoint {
	return &checkpoint.Checkpoint{
		Origin: s.Origin, Size: s.Size, Root: s.Root, State: s.State, TimeMillis: s.TimeMillis,
		Document: s.Document, DocumentDigest: s.DocumentDigest,
	}
}

// Body returns the signed text of the seal's checkpoint.
func (s *Seal) Body() []byte { return s.Checkpoint().Body() }
