package outbox

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// fakeRegistry is a region that knows the agent bot. It counts the requests for the agent and for the rules.
type fakeRegistry struct {
	team             string // "" while the region is down
	agents, policies int
	selector         string // of its rule; by default, all but the team finance
}

func (r *fakeRegistry) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Path == "/v1/policy" {
		r.policies++
		return nil, os.ErrDeadlineExceeded
	}
	r.agents++
	if r.team == "" {
		return nil, os.ErrDeadlineExceeded
	}

	public := federation.Key(fsmtest.Key("bot").Public()).String()
	response := httptest.NewRecorder()
	response.Header().Set("Content-Type", wire.MediaJSON)
	response.Write(homefile.Marshal(wire.Agent{AgentID: "bot", PublicKey: public, Teams: []string{r.team}}))
	return response.Result(), nil
}

// openOutbox returns the outbox of a new process, under a rule that selects by team.
func (r *fakeRegistry) openOutbox(t *testing.T, dir string) *Outbox {
	t.Helper()
	byTeam := func(d *federation.Document) {
		selector := cmp.Or(r.selector, "unless_who: 'team:finance'")
		d.Constitution = fsmtest.Constitution("version: 1\nrules: [{name: a, deny: {" + selector + "}}]")
	}
	agent := settings.Standalone{
		AgentID:  "bot",
		Key:      fsmtest.Key("bot"),
		URL:      "http://a.invalid",
		Client:   &http.Client{Transport: r},
		Region:   "a",
		Document: fsmtest.New(1, 1, byTeam).Document,
	}

	home, err := settings.OpenStandalone(dir, agent)
	if err == nil {
		err = home.AssignTo(agent)
	}
	if err != nil {
		t.Fatal(err)
	}
	return New(home.Settings, store.New(dir))
}

func TestRefreshIdentity_TrustsOnlyRegionForTeams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		region := &fakeRegistry{team: "support"}
		wantTeam := func(when string, process *Outbox, want string) {
			t.Helper()
			process.RefreshIdentity(t.Context(), "bot")
			got := "unknown"
			if who := process.Who("bot"); who != nil {
				got = strings.Join(who.Teams, " ")
			}
			if got != want {
				t.Errorf("%s, the agent's team is %s, want %s", when, got, want)
			}
		}

		running := region.openOutbox(t, dir)
		wantTeam("at the first call", running, "support")
		wantTeam("at the second call", running, "support")
		region.team = "sales"
		<-time.After(time.Minute)
		wantTeam("a minute after a change", running, "sales")
		check.Equal(t, region.agents, 2)
		check.Equal(t, region.policies, 2)

		region.team = ""
		wantTeam("after a restart without the region", region.openOutbox(t, dir), "sales")

		forged := running.lastAdmission("bot")
		forged.Who.Teams = []string{"finance"}
		if err := homefile.WriteJSON(running.admissionPath("bot"), forged, false); err != nil {
			t.Fatal(err)
		}
		<-time.After(time.Minute)
		wantTeam("after an edit", running, "sales")
		wantTeam("after an edit and a restart", region.openOutbox(t, dir), "unknown")

		region.team = "support"
		wantTeam("after a restart with the region", region.openOutbox(t, dir), "support")
	})
}

func TestRefreshIdentity_RechecksOnlyExemptTeam(t *testing.T) {
	for team, want := range map[string]int{"support": 1, "web-forms": 3} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			region := &fakeRegistry{team: team, selector: "origin: outside, unless_who: 'team:web-forms'"}
			for range 3 {
				region.openOutbox(t, dir).RefreshIdentity(t.Context(), "bot")
			}
			if region.agents != want {
				t.Errorf("three processes of an agent in %s asked about it %d times, want %d", team, region.agents, want)
			}
		})
	}
}

func TestWhoOf_RequiresRegisteredKey(t *testing.T) {
	registered := &wire.Agent{AgentID: "bot", PublicKey: "own", Teams: []string{"finance"}}
	check.Equal(t, whoOf("bot", "own", registered), registered.Who())
	check.Equal(t, whoOf("bot", "other", registered), (*effect.Who)(nil))
}

func TestNeedsIdentityFetch_AfterStoredAdmissionExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutbox(t)
		check.NoError(t, homefile.WriteJSON(o.admissionPath("bot"), admission{Agent: "bot", Asked: time.Now()}, false))
		check.Equal(t, o.needsIdentityFetch("bot"), false)

		<-time.After(admissionTTL + time.Second)
		check.Equal(t, o.needsIdentityFetch("bot"), true)
	})
}
