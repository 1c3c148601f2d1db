package approval_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
)

// TestInquiry_DeniesCallTooLongToApprove makes a call that needs an approval but is too long to read.
func TestInquiry_DeniesCallTooLongToApprove(t *testing.T) {
	h := governtest.NewHome(t)
	if s := governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", governtest.AskedCommand+" #"+strings.Repeat("x", 5<<20))); s.Decision() != "deny" || !strings.Contains(s.Reason(), "Split this call") {
		t.Errorf("%.300v, want a denial that says how to go on", s.Reason())
	}
	if err := homefile.WriteDurably(h.Approvals().PendingPath("kkkk"), []byte(`{"id":7}`)); err != nil {
		t.Fatal(err)
	}

	governtest.MustHold(t, h, governtest.BashBefore("s1", "t2", governtest.AskedCommand))
	if all := h.Approvals().PendingCalls(); len(all) != 1 {
		t.Errorf("%d calls wait, want 1", len(all))
	}
}
