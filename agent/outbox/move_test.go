package outbox

import (
	"bytes"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMove_KeepsOnlyRefusalsOfStoredChain(t *testing.T) {
	o := newOutbox(t)
	begun := map[uint64][]store.Proof{7: {{}}}
	stored := homefile.Encode(chainState{Tip: wire.Tip{Head: "old"}, Signer: "old", Tries: 2, Begun: begun})
	check.NoError(t, o.store.Update(t.Context(), func(tx *store.Tx) error {
		tx.PutChain("s1", stored)
		return nil
	}))

	switched := false
	_, err := o.Move(t.Context(), o.settings.Config.Name, false, func() error {
		switched = true
		return nil
	})
	check.NoError(t, err, o.store.View(func(tx *store.Tx) { stored = tx.Chain("s1") }))
	if want := homefile.Encode(chainState{Begun: begun}); !switched || !bytes.Equal(stored, want) {
		t.Errorf("the settings were switched: %t, and the chain is %s; want true and %s", switched, stored, want)
	}
}
