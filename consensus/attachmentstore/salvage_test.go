package attachmentstore_test

import (
	"math"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

func isNumberedRecord(index int64, digest [32]byte) (bool, error) {
	return numberedRecord(index).Attachment.Sum() == digest, nil
}

func TestRepair_KeepsEveryIntactRecord(t *testing.T) {
	for name, want := range map[string]int{
		"bit in a header": recordCount - 1,
		"bit in a body":   recordCount - 1,
		"zeroed record":   recordCount - 1,
		"cut in a record": damagedEntry,
		"deleted":         0,
	} {
		for _, isFinalized := range []bool{false, true} {
			_, dir := newDamagedLog(t, fileDamages()[name], isFinalized)
			check.NoError(t, repair(t, dir), verifyDir(dir))

			store := openStore(t, dir)
			records, _, err := store.ReadRange(0, recordCount, math.MaxInt64)
			check.NoError(t, err, store.Damage())
			if len(records) != want {
				t.Errorf("%s, finalized %t: %d records are left, want %d", name, isFinalized, len(records), want)
			}

			checkErase(t, store, want, entry.Erasure{Index: recordCount, Agent: "agent"})
			if dirContains(t, dir, "text-") {
				t.Errorf("%s, finalized %t: a text is on the disk after the repair and an erasure", name, isFinalized)
			}
		}
	}
}

func TestRepair_IgnoresRecordInsideText(t *testing.T) {
	dir := t.TempDir()
	store := openStore(t, dir)
	mustAppend(t, store, newRecord(1, "s", "a", string(encodeRecord(2, "forged"))), numberedRecord(2))
	check.NoError(t, store.Close())

	fileDamage{change: func(content []byte) []byte {
		content[0] ^= 1
		return content
	}}.applyTo(t, dir)

	check.NoError(t, repair(t, dir))
	checkTexts(t, openStore(t, dir), 2, "text-2.")
}

func TestCopyBefore_FindsRecordsBehindDamage(t *testing.T) {
	_, backup := newDamagedLog(t, fileDamages()["bit in a header"], true)
	store := openStore(t, t.TempDir())
	check.NoError(t, store.CopyBefore(backup, recordCount-1, isNumberedRecord))

	checkTexts(t, store, damagedEntry)
	checkTexts(t, store, damagedEntry+1, "text-11.")
	checkTexts(t, store, recordCount-1)
}

func repair(t *testing.T, dir string) error {
	r := attachmentstore.Repair{Entries: 1 << 40, IsSigned: isNumberedRecord, RemainsDir: t.TempDir()}
	return r.Run(dir)
}
