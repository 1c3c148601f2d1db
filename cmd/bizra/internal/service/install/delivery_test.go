package install

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
)

func TestDelivery(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	oldest := func(age time.Duration, problem string) *outbox.Unsent {
		return &outbox.Unsent{At: store.FormatTime(now.Add(-age)), Problem: problem}
	}

	for name, c := range map[string]struct {
		status   Status
		severity wire.Severity
		says     string
	}{
		"on their way": {Status{PID: 1, Unsent: 2, OldestUnsent: oldest(time.Second, "")}, wire.SeverityOK, "delivered to"},
		"switched off": {Status{Stopped: true}, wire.SeverityOK, "none pending"},
		"no service":   {Status{Unsent: 2}, wire.SeverityWarning, "bizra up"},
		"offline":      {Status{PID: 1, Joined: true, Problem: "no voter answers"}, wire.SeverityWarning, "network"},
		"own region":   {Status{PID: 1, Problem: "stopped", LogCommand: "journalctl"}, wire.SeverityWarning, "journalctl"},
		"held back":    {Status{PID: 1, Unsent: 2, OldestUnsent: oldest(time.Hour, "quota")}, wire.SeverityWarning, "quota"},
		"for days":     {Status{PID: 1, Unsent: 2, OldestUnsent: oldest(48*time.Hour, "")}, wire.SeverityFault, "2 records are pending"},
		"revoked":      {Status{PID: 1, Problem: "refused", Denied: map[string]string{"ada": "revoked"}}, wire.SeverityFault, "revoked"},
	} {
		if got := c.status.Delivery(now); got.Severity != c.severity || !strings.Contains(got.Text+got.Advice, c.says) {
			t.Errorf("%s: the finding is %+v, want %s and %q", name, got, c.severity, c.says)
		}
	}
}
