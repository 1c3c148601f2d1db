package api_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestSessions_Pagination(t *testing.T) {
	s, _ := newServer(t, newPopulatedBackend(t), api.Config{})
	for _, limit := range []int{1, 7, 24, 25, 26} {
		var seen []string
		for next := ""; ; {
			var page wire.Sessions
			w := doRequest(s, "GET", fmt.Sprintf("/v1/sessions?limit=%d&after=%s", limit, next), "")
			if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil || len(page.Sessions) > limit {
				t.Fatalf("limit %d: %v %s", limit, err, w.Body)
			}

			for _, x := range page.Sessions {
				seen = append(seen, x.ID)
			}

			if next = page.Next; next == "" {
				break
			}
		}

		if len(seen) != 25 {
			t.Errorf("limit %d: %d sessions: %v", limit, len(seen), seen)
		}

		nodes := 0
		for from := int64(0); ; {
			var page wire.History
			w := doRequest(s, "GET", fmt.Sprintf("/v1/sessions/s01/history?limit=%d&from=%d", limit, from), "")
			if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil {
				t.Fatal(err)
			}
			nodes += len(page.Nodes)
			if page.Next == nil {
				break
			}
			from = *page.Next
		}

		if nodes != 25 {
			t.Errorf("limit %d: %d nodes", limit, nodes)
		}
	}
}

// TestSessions_ListMatchesSingleReads checks that a session has the same fields in a list as when it is read alone.
func TestSessions_ListMatchesSingleReads(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1), "a")
	a, at := r.Session("alice", "s1")
	for _, to := range []string{"computing", "failed", "recovered"} {
		at = r.Accept(a.Sign("session.transition", fsmtest.Transition("s1", to), at.Head))
	}

	r.Session("bob", "s2")
	s, _ := newServer(t, &fakeBackend{region: r}, api.Config{})
	list := getJSON[wire.Sessions](t, s, "/v1/sessions").Sessions
	if len(list) != 2 || list[0].Failed != 1 || list[0].NTU == nil || list[0].Budget.Calls != 1 {
		t.Fatalf("sessions %+v, want two, and the first with a failed step, NTU and a budget", list)
	}

	for i := range list {
		if page := getJSON[wire.Session](t, s, "/v1/sessions/"+list[i].ID); !reflect.DeepEqual(page, list[i]) {
			t.Errorf("the list says %+v\nand its own page %+v", list[i], page)
		}
	}
}
