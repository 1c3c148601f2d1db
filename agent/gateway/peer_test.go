package gateway

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyTheNewestLongReceiptsAreKept(t *testing.T) {
	dir := filepath.Join(t.TempDir(), dirReceipts)
	synctest.Test(t, func(t *testing.T) {
		for i := range receiptsMax + 1 {
			if err := keepReceipt(dir, fmt.Append(nil, i)); err != nil {
				t.Fatal(err)
			}
			<-time.After(time.Second)
		}
	})

	files, _ := os.ReadDir(dir)
	if oldest, _ := os.ReadFile(filepath.Join(dir, files[0].Name())); len(files) != receiptsMax || string(oldest) != "1" {
		t.Errorf("%d receipts are kept, beginning with number %s; want %d, beginning with 1",
			len(files), oldest, receiptsMax)
	}
}
