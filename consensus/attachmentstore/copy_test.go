package attachmentstore_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/entry"
)

func TestCopy_LinkMoveAndDiscard(t *testing.T) {
	root := t.TempDir()
	from, to := openStore(t, filepath.Join(root, "from")), openStore(t, filepath.Join(root, "to"))
	mustAppend(t, from, newRecord(1, "s", "a", "both have it"), newRecord(2, "s", "a", "only one has it"), newRecord(3, "s", "b", "erased meanwhile"), newRecord(4, "s", "b", "erased at the sender"))
	mustAppend(t, to, newRecord(1, "s", "a", "both have it"))
	sent, received := filepath.Join(root, "sent"), filepath.Join(root, "received")
	for _, dir := range []string{sent, received} {
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}

	if err := from.LinkTo(sent); err != nil {
		t.Fatal(err)
	}

	checkErase(t, from, 1, entry.Erasure{Index: 9, Attachments: [][32]byte{newRecord(4, "", "", "erased at the sender").Attachment.Sum()}})
	if dirContains(t, sent, "erased at the sender") {
		t.Error("an attachment is erased and still in a copy of the state")
	}
	if err := os.CopyFS(filepath.Join(root, "way"), os.DirFS(sent)); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(filepath.Join(root, "way"), received+"2"); err != nil {
		t.Fatal(err)
	}

	received += "2"
	to.Forbid([]entry.Erasure{{Index: 9, Attachments: [][32]byte{newRecord(3, "", "", "erased meanwhile").Attachment.Sum()}}})
	if err := to.MoveFrom(received); err != nil {
		t.Fatal(err)
	}

	checkTexts(t, to, 1, "both have it")
	checkTexts(t, to, 2, "only one has it")
	checkTexts(t, to, 3)
	if files, err := os.ReadDir(received); err != nil || len(files) != 0 {
		t.Errorf("%v is left of the received copy: %v", files, err)
	}

	// A copy that was made here shares its files with the store, even if the store's directory cannot be read.
	if err := attachmentstore.Discard(os.DevNull, sent); err == nil {
		t.Error("Discard succeeded without a list of the store's files, want an error")
	}
	if err := attachmentstore.Discard(filepath.Join(root, "from"), sent); err != nil {
		t.Fatal(err)
	}
	checkTexts(t, from, 2, "only one has it")
}
