package entry_test

import (
	"testing"

	"github.com/bizra/bizra/protocol/entry"
)

func TestAdmitsAttachment_RequiresProof(t *testing.T) {
	if genesis := (&entry.Entry{Kind: entry.KindGenesis}); genesis.AdmitsAttachment([32]byte{1}) {
		t.Error("the genesis entry signs an attachment, want none")
	}
}
