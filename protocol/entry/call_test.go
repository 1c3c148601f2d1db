package entry_test

import (
	"testing"

	"github.com/bizra/bizra/protocol/entry"
)

func TestSignsAttachment_RequiresProof(t *testing.T) {
	if genesis := (&entry.Entry{Kind: entry.KindGenesis}); genesis.SignsAttachment([32]byte{1}) {
		t.Error("the genesis entry signs an attachment, want none")
	}
}
