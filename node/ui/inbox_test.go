package ui_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

func TestInbox_FloodHidesNoOtherCall(t *testing.T) {
	check.E2E(t)

	waiting := &fakeApprovals{}
	for i := range 3000 {
		call := newPendingCall(fmt.Sprintf("%012x", i), "flood", time.Now())
		call.Input = []operate.Argument{{Name: "order", Text: fmt.Sprint("A-", i, "-z")}}
		waiting.calls = append(waiting.calls, call)
	}
	waiting.calls = append(waiting.calls, newPendingCall("ffffffffffff", "finance", time.Now()))
	s := newSite(t, func(c *ui.Config) { c.Approvals = waiting })

	expectSubstrings(t, s.get("/approvals", http.StatusOK), "3,001 calls are pending", `id="ffffffffffff"`, "1 to 25 of 3,001 calls")
	expectSubstrings(t, s.get("/approvals?page=999", http.StatusOK), "3001 to 3001 of", `id="000000000bb7"`)

	found := s.get("/approvals?text=FLOOD+a-2500-", http.StatusOK)
	check.Equal(t, submatches(`class="ask card" id="(\w+)"`, found), []string{"0000000009c4"})
}

func TestInbox_ConfirmsOnlyRealDecision(t *testing.T) {
	check.E2E(t)

	s := newSite(t, nil)
	text, response := s.decide("k7f2", "once", correctPassphrase, nil)
	if next := response.Header.Get("Location"); next != "" {
		text = s.get(next, http.StatusOK)
	}
	expectSubstrings(t, text, "Approved once: request k7f2 by claude-code")
	check.Equal(t, strings.Contains(s.get("/approvals?decided=k7f2", http.StatusOK), "confirmed"), false)
}
