package approval

import (
	"testing"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

func TestIsKnownOverLimit_ResetsInNewPeriod(t *testing.T) {
	hourly := &effect.Rule{Name: "many", Decision: effect.Ask, Above: effect.Limit{Per: effect.Hour}}
	inquiry := &Inquiry{att: &record.Attempt{Ruling: &policy.Ruling{Counted: []*effect.Rule{hourly}}}}
	inquiry.regionRequest = wire.Request{State: outcome.RequestPending, Rules: []string{hourly.Name}}

	for age, want := range map[time.Duration]bool{time.Hour: false, -time.Hour: true} {
		inquiry.note.At = time.Now().Add(-age)
		if got := inquiry.isKnownOverLimit(); got != want {
			t.Errorf("%v after its last try, the call is known to exceed its limit: %t, want %t", age, got, want)
		}
	}
}
