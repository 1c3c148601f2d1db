package attachmentstore_test

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/test/kit/check"
)

func TestExpire_LeavesMarkersAndOpenRequests(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	mustAppend(t, log.Attachments, newRecord(1, "s", "a", "pruned"), newRecord(2, "s", "a", "overdue"),
		newRecord(3, "s", "a", "pending"), newRecord(4, "s", "a", "recent"))

	for range 2 {
		check.NoError(t, log.Expire(t.Context(), attachmentstore.Expiry{First: 2, End: 4, Keep: map[int64]bool{3: true}}))
		checkTexts(t, log.Attachments, 1)
		checkTexts(t, log.Attachments, 2, attachment.LossMarker().Text)
		checkTexts(t, log.Attachments, 3, "pending")
		checkTexts(t, log.Attachments, 4, "recent")
	}
	check.Equal(t, dirContains(t, dir, "overdue") || dirContains(t, dir, "pruned"), false)
}
