package install

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/node/doctor"
)

func TestDelivery(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	oldest := func(age time.Duration, problem string) *outbox.Unsent {
		return &outbox.Unsent{At: store.FormatTime(now.Add(-age)), Problem: problem}
	}

	for name, c := range map[string]struct {
		status      Status
		state, says string
	}{
		"on their way": {Status{Process: 1, Unsent: 2, Oldest: oldest(time.Second, "")}, doctor.OK, "they reach"},
		"switched off": {Status{Stopped: true}, doctor.OK, "none waits"},
		"no service":   {Status{Unsent: 2}, doctor.Warning, "bizra up"},
		"offline":      {Status{Process: 1, Joined: true, Problem: "no voter answers"}, doctor.Warning, "network"},
		"own region":   {Status{Process: 1, Problem: "stopped", Log: "journalctl"}, doctor.Warning, "journalctl"},
		"held back":    {Status{Process: 1, Unsent: 2, Oldest: oldest(time.Hour, "quota")}, doctor.Warning, "quota"},
		"for days":     {Status{Process: 1, Unsent: 2, Oldest: oldest(48*time.Hour, "")}, doctor.Fault, "2 records wait"},
		"revoked":      {Status{Process: 1, Problem: "refused", Denied: map[string]string{"ada": "revoked"}}, doctor.Fault, "revoked"},
	} {
		if got := c.status.Delivery(now); got.State != c.state || !strings.Contains(got.Text+got.Do, c.says) {
			t.Errorf("%s: the finding is %+v, want %s and %q", name, got, c.state, c.says)
		}
	}
}
