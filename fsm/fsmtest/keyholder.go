package fsmtest

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// Keyholder returns the signer of an operator's key or a recovery key, with the ID that the command line gives it.
func (f *Federation) Keyholder(key *pci.PrivateKey, nowMillis int64) *Sender {
	s := f.Agent("operator-"+federation.Key(key.Public()).String()[:16], nowMillis)
	s.Key = key
	s.AgentType = "SAT"
	return s
}
