package gateway

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/gateway/modelcall"
)

func TestKeepReceipt_EvictsOldest(t *testing.T) {
	dir := filepath.Join(t.TempDir(), dirReceipts)
	synctest.Test(t, func(t *testing.T) {
		for i := range receiptsMax + 1 {
			if err := saveReceipt(dir, fmt.Append(nil, i)); err != nil {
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

func TestLimitCounts_CapsImpossibleUsage(t *testing.T) {
	for claimed, want := range map[[3]int64][3]int64{
		{50, 40, 10}:                {50, 40, 10},
		{1 << 31, 1 << 31, 1 << 31}: {2148, 0, 10},
		{48, 1 << 31, 3}:            {48, 2100, 3},
	} {
		a := modelcall.Response{
			Body:         make([]byte, 10),
			InputTokens:  claimed[0],
			CachedTokens: claimed[1],
			OutputTokens: claimed[2],
		}
		clampUsage(&a, 100, 4096)
		if got := [3]int64{a.InputTokens, a.CachedTokens, a.OutputTokens}; got != want || a.Estimated != (claimed != want) {
			t.Errorf("%v became %v, want %v; estimated is %v", claimed, got, want, a.Estimated)
		}
	}
}

func TestPeer_CannotInflateUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, _ := newVirtualHarness(t, slowModel(`{"usage":{"prompt_tokens":9,"completion_tokens":99999}}`+strings.Repeat(" ", 99999)))
		defer h.stop()
		for limit, want := range map[string]int64{`"max_tokens":20,`: 20, "": 4096} {
			_, header := h.expectStatus(200, pathChat, requestBody("m", limit))
			if a := h.awaitRecord(header.Get(HeaderProof)).Response; a.OutputTokens != want || !a.Estimated {
				t.Errorf("the record has %+v, want an estimate of %d tokens", a, want)
			}
		}
	})
}
