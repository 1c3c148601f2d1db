package fsmtest

import (
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// Certify returns the command that records a region's checkpoint as certified, so that the region can make further
// checkpoints. It contains only the checkpoint note, because Apply does not verify the other regions' signatures.
func (f *Federation) Certify(s *entry.UnsignedCheckpoint) []byte {
	c := s.Checkpoint()
	signed, err := checkpoint.Sign(c, f.LogKeys[c.Region()])
	must(err)
	return fsm.EncodeCertify(s.Number, signed)
}
