package callindex

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestList_SieveHidesNoLostOrDamagedAttachment(t *testing.T) {
	withIndex(t, func(x testIndex) {
		t := x.t
		const count, lost = 300, 200
		x.addCallsWithAttachments(count, orderAttachment)

		dir := t.TempDir()
		store := check.Must(attachmentstore.Open(dir))
		defer func() { check.NoError(t, store.Close()) }()
		store.OnDamage = func(error) {}

		var block []byte
		for entry := int64(1); entry <= count; entry++ {
			if entry != lost {
				block = attachmentstore.AppendRecord(block, &attachmentstore.Record{Entry: entry, Attachment: orderAttachment(entry)})
			}
		}
		check.NoError(t, store.Add(block))

		singleReads := 0
		x.UseAttachments(Attachments{Scan: store.Scan, Of: func(entry int64) ([]attachment.Attachment, error) {
			singleReads++
			return readerOf(store)(entry)
		}})

		page := x.mustList(wire.CallQuery{Text: "ORDER17"})
		if len(page.Calls) != 1 || page.Unsearched != 1 || singleReads > 2 {
			t.Errorf("the search gives %+v after %d single reads, want one call and one unsearched", page, singleReads)
		}

		// The damage removes the word that is searched for.
		path := filepath.Join(dir, check.Must(attachmentstore.Files(dir))[0])
		damaged := bytes.Replace(check.Must(os.ReadFile(path)), []byte(`order17"`), []byte(`orderXX"`), 1)
		check.NoError(t, os.WriteFile(path, damaged, 0o600))
		if _, err := x.List(t.Context(), wire.CallQuery{Text: "order17"}); !errors.Is(err, attachmentstore.ErrDamaged) {
			t.Errorf("the search of a damaged file gives %v, want ErrDamaged", err)
		}
	})
}

func TestList_SlowCandidatesEndPageInTime(t *testing.T) {
	withIndex(t, func(x testIndex) {
		t := x.t
		const count, archived = 4200, 4000
		x.addCallsWithAttachments(count, orderAttachment)

		scan := func(keys []attachmentstore.Key, visit attachmentstore.ScanFunc) error {
			for i, key := range keys {
				if attached := orderAttachment(key.Entry); key.Entry > archived {
					visit(i, attached.Sum(), []byte(attached.Text))
				}
			}
			return nil
		}
		x.UseAttachments(Attachments{Scan: scan, Of: func(entry int64) ([]attachment.Attachment, error) {
			<-time.After(5 * time.Millisecond) // of virtual time
			return []attachment.Attachment{orderAttachment(entry)}, nil
		}})

		found := 0
		for query := (wire.CallQuery{Text: "order17"}); ; {
			start := time.Now()
			page := x.mustList(query)
			if took := time.Since(start); took > scanTimeMax+time.Second {
				t.Errorf("a page took %v", took)
			}

			found += len(page.Calls)
			if query.Before = page.Next; page.Next == 0 {
				break
			}
		}
		check.Equal(t, found, 1)
	})
}
