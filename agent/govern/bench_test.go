package govern_test

import (
	"strconv"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/governance/effect"
)

// BenchmarkCall measures [Governor.Before] and [Governor.After] in a service, without the submission.
func BenchmarkCall(b *testing.B) {
	var h *Home
	c := callFromEvent(b, bashBefore("s1", "", "go test ./... && git status"))
	for i := 0; b.Loop(); i++ {
		if i%(outbox.ItemsMax/2) == 0 {
			h = newOfflineHome(b)
		}
		c.ID = strconv.Itoa(i)
		d := h.Before(b.Context(), c)
		if err := h.After(b.Context(), c, govern.Result{Output: []byte(successOutput)}); err != nil || d.Verdict != effect.Allow || d.Message()+d.Warning != "" {
			b.Fatalf("%+v, %v", d, err)
		}
	}
}
