package outbox

import (
	"os"
	"testing"

	"github.com/bizra/bizra/agent/settings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMove_KeepsOnlyRefusalsOfStoredChain(t *testing.T) {
	o := newOutbox(t)
	begun := map[uint64][]store.Proof{7: {{}}}
	stored := homefile.Encode(chainState{Tip: wire.Tip{Head: "old"}, Signer: "old", Tries: 2, Proofs: begun})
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
	if !switched {
		t.Error("Move did not switch the settings")
	}
	check.Equal(t, string(stored), string(homefile.Encode(chainState{Proofs: begun})))
}

func TestMove_DoesNotSwitchSettingsAfterError(t *testing.T) {
	check.E2E(t)
	for file, want := range map[string]string{
		store.File:          "failed to end an agent's turn",
		LockDrain:           LockDrain,
		settings.FilePolicy: settings.FilePolicy,
	} {
		o := newOutbox(t)
		check.NoError(t, os.MkdirAll(o.settings.Path(file, "child"), homefile.DirMode))
		_, err := o.Move(t.Context(), "other", true, func() error {
			t.Errorf("with a directory as %s, the settings were switched", file)
			return nil
		})
		wantError(t, err, want)
	}
}
