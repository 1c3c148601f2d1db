package install

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/memory"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// fileMovedMemories has the memories of a replaced ledger, as an export, until the new one has them.
const fileMovedMemories = "moved-memories.jsonl"

// readMemories saves the memories of this machine's ledger, before a new one replaces it.
func (u *upRun) readMemories(ctx context.Context) error {
	if u.move != nil {
		return nil // they don't go to a team unasked
	}
	if u.Dir.ServicePID() == 0 {
		if err := u.startService(ctx); err != nil {
			return err
		}
	}

	owned, err := memory.OfPerson(u.home, "").ListOwned(ctx)
	if err != nil {
		return fmt.Errorf("read the memories of the old ledger: %w", err)
	}

	var export []byte
	for i := range owned {
		if !owned[i].Revoked {
			export = append(append(export, homefile.Marshal(&owned[i])...), '\n')
		}
	}
	if export == nil {
		return nil
	}
	return homefile.WriteDurably(u.Dir.Path(fileMovedMemories), export)
}

// restoreMemories stores what [upRun.readMemories] has saved in this or an earlier run.
func (u *upRun) restoreMemories(ctx context.Context) error {
	path := u.Dir.Path(fileMovedMemories)
	if !u.Dir.Has(fileMovedMemories) || u.move != nil {
		return nil
	}

	export, err := os.ReadFile(path) //nolint:gosec // a file of the home
	if err != nil {
		return err
	}

	refuse := func(string, []wire.Memory) error { return errors.New("a memory requires approval") }
	memories, err := memory.ParseExport(bytes.NewReader(export))
	if err == nil {
		_, err = memory.OfPerson(u.home, "").Import(ctx, memories, "", refuse)
	}
	if err != nil {
		u.User.Note("Failed to copy your memories to the new ledger: %v. Run `bizra memory import %s`, "+
			"and then delete that file.", err, format.Shell(path))
		return nil
	}
	return os.Remove(path)
}
