package backup_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// Two ledgers have the same names. Only the hashes tell them apart, and only as long as they are not pruned.
func TestErase_RequiresSameLedger(t *testing.T) {
	backUp := func(region *testregion.Region, sessions int) backup.Dir {
		dir := t.TempDir()
		note := region.Certify(region.CertifyNextDay(sessions))
		check.NoError(t, os.WriteFile(filepath.Join(dir, "checkpoint"), note, 0o600))
		return backup.Dir(dir)
	}
	region := testregion.NewShortHistory(t, "a")
	own := backUp(region, 2)
	twin := testregion.NewShortHistory(t, "a")
	twin.Now++
	forked := backUp(twin, 2)

	erase := func() {
		data := map[string]any{"region": "a", "agent_id": "daily"}
		region.Accept(region.Fed.Operator("a", region.Now).Sign(action.AttachmentErase, data, ""))
		region.CertifyNextDay(1)
	}
	erase()
	if later, err := own.ErasuresAfter(t.Context(), region.Machine); err != nil || len(later) != 1 {
		t.Errorf("the erasures after the region's own backup: %v, %v; want one", later, err)
	}
	if _, err := forked.Erase(t.Context(), region.Machine); err == nil {
		t.Error("a backup of another ledger was erased")
	}

	region.PruneAllHashes()
	_, err := forked.Erase(t.Context(), region.Machine)
	check.ErrorIs(t, err, backup.ErrUnproven)
	if files := check.Must(os.ReadDir(string(forked))); len(files) != 1 {
		t.Errorf("the backup has the files %v, want only its checkpoint", files)
	}
}
