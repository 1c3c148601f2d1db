package api_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestMarket_Pagination(t *testing.T) {
	s, _ := newServer(t, &fakeBackend{region: testregion.New(t, fsmtest.New(1, 1), "a")}, api.Config{})
	if p := expectRecordedProblem(t, doRequest(s, "GET", "/v1/market", ""), 404); !strings.Contains(p.Detail, "has no market") {
		t.Errorf("no market: %s", p.Detail)
	}

	s, _ = newServer(t, newPopulatedBackend(t), api.Config{})
	get := func(target string, into any) {
		t.Helper()
		if w := doRequest(s, "GET", target, ""); json.Unmarshal(w.Body.Bytes(), into) != nil {
			t.Fatalf("GET %s: %d %s, want JSON", target, w.Code, w.Body)
		}
	}

	for _, limit := range []int{1, 7, 24, 25, 26} {
		owners := map[string]bool{}
		licenses := map[int64]bool{}
		epochs := map[int64]bool{}
		for next := ""; ; {
			var page wire.Holders
			get(fmt.Sprintf("/v1/market/holders?limit=%d&after=%s", limit, next), &page)
			for _, h := range page.Holders {
				owners[h.Owner] = true
			}
			if next = page.Next; next == "" {
				break
			}
		}

		for from := int64(0); ; {
			var page wire.Licenses
			get(fmt.Sprintf("/v1/market/licenses?limit=%d&from=%d", limit, from), &page)
			for _, l := range page.Licenses {
				licenses[l.Number] = true
			}
			if page.Next == nil {
				break
			}
			from = *page.Next
		}

		for before := int64(26); ; {
			var page wire.Epochs
			get(fmt.Sprintf("/v1/market/epochs?limit=%d&before=%d", limit, before), &page)
			for _, e := range page.Epochs {
				epochs[e.Number] = true
			}
			if page.Next == nil {
				break
			}
			before = *page.Next
		}

		if len(owners) != 25 || len(licenses) != 25 || len(epochs) != 25 {
			t.Errorf("limit %d: %d owners, %d licenses, %d epochs", limit, len(owners), len(licenses), len(epochs))
		}
	}
}
