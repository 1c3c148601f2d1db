package outbox

import (
	"bytes"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestDowngradeLateDenial_RecordsDenialWithoutViolation(t *testing.T) {
	data := StepData{To: StateComputing, Tool: "Bash", Meta: wire.CallMeta{Verdict: wire.VerdictDenied, Rule: "mine"}}
	for age, want := range map[time.Duration]bool{time.Minute: true, time.Hour: false} {
		item := &store.Item{Kind: store.ItemDenied, At: store.FormatTime(time.Now().Add(-age)), Step: data.Step()}
		for _, step := range []store.Step{downgradeLateDenial(item), standInStep(item)} {
			counts := step.To == StateComputing || bytes.Contains(step.Data, []byte(`"verdict":"denied"`))
			if counts != want {
				t.Errorf("after %v, the step %s counts as a violation: %t, want %t", age, step.Data, counts, want)
			}
			if !bytes.Contains(step.Data, []byte(`"rule":"mine"`)) {
				t.Errorf("after %v, the step is %s, want it to name its rule", age, step.Data)
			}
		}
	}
}

func TestIsBreakerOpen_EndsAtClosingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutbox(t)
		check.NoError(t, homefile.WriteJSON(o.breakerPath("bot"), time.Now().Add(time.Minute), false))
		check.Equal(t, o.IsBreakerOpen("bot"), true)

		<-time.After(time.Minute)
		check.Equal(t, o.IsBreakerOpen("bot"), false)
	})
}

func TestIsAttended_RequiresResponseOfRegion(t *testing.T) {
	registered := func(attended bool) fakeRegion {
		return fakeRegion{body: wire.Agent{AgentID: "bot", PublicKey: publicKeyOf("bot"), Attended: attended}}
	}
	down := fakeRegion{status: http.StatusServiceUnavailable, body: wire.Problem{Status: http.StatusServiceUnavailable}}

	for name, c := range map[string]struct {
		region               fakeRegion
		attended, unattended bool
	}{
		"attended":    {region: registered(true), attended: true},
		"unattended":  {region: registered(false), unattended: true},
		"no response": {region: down},
	} {
		t.Run(name, func(t *testing.T) {
			check.Equal(t, c.region.openOutbox(t, false).IsAttended(t.Context(), "bot"), c.attended)
			check.Equal(t, c.region.openOutbox(t, false).isUnattended(t.Context(), "bot"), c.unattended)
		})
	}
}
