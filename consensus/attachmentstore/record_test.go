package attachmentstore_test

import (
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
)

func TestRecord_SizeMatchesQuotaConstant(t *testing.T) {
	if got := len(attachmentstore.AppendRecord(nil, &attachmentstore.Record{})); got != attachment.RecordBytes {
		t.Errorf("an empty record has %d bytes, but detached.RecordBytes is %d", got, attachment.RecordBytes)
	}
}

func FuzzRecords(f *testing.F) {
	f.Add(attachmentstore.AppendRecord(attachmentstore.AppendRecord(nil, newRecord(1, "s", "a", "x")), newRecord(2, "", "", "y")))
	f.Fuzz(func(t *testing.T, block []byte) {
		s := openStore(t, filepath.Join(t.TempDir(), "attachments"))
		p, err := s.Append(block)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Read(p); err != nil {
			t.Fatal(err)
		}
	})
}
