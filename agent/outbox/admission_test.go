package outbox

import (
	"io/fs"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRegistrationProblem_RejectsInactiveAgentAndOtherKey(t *testing.T) {
	o := newOutbox(t)
	for want, registered := range map[string]wire.Agent{
		"no longer has access to region eu":         {AgentID: "bot", PublicKey: "own", Inactive: true},
		"registered with a different key in region": {AgentID: "bot", PublicKey: "other"},
	} {
		if got := o.registrationProblem("bot", "own", registered, &settings.Policy{Region: "eu"}); !strings.Contains(got, want) {
			t.Errorf("%+v: got %q, want %q", registered, got, want)
		}
	}
}

func TestAdmission_ExplainsUnusableKey(t *testing.T) {
	o := newOutbox(t)
	rules := settings.DefaultPolicy()
	rules.Region = "eu"
	check.NoError(t, homefile.WriteJSON(o.settings.Path(settings.FilePolicy), rules, false),
		homefile.WriteDurably(o.settings.KeyPath("bot"), []byte("damaged")))

	if got := o.fetchAdmission(t.Context(), "bot").Problem; !strings.Contains(got, "restore the file from a backup") {
		t.Errorf("with a damaged key, the problem is %q, want the advice to restore it", got)
	}
	wantError(t, explainKeyError(&fs.PathError{Err: syscall.ENOSPC}), "free up disk space")
}

func TestCheckAdmitted_NoticesRevocationAfterTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registered := &wire.Agent{AgentID: "bot", PublicKey: publicKeyOf("bot")}
		o := (&fakeRegion{body: registered}).openOutbox(t, false)
		check.NoError(t, o.CheckAdmitted(t.Context(), "bot"))

		registered.Revoked = 1
		<-time.After(admissionTTL)
		check.NoError(t, o.CheckAdmitted(t.Context(), "bot"))

		<-time.After(time.Second)
		wantError(t, o.CheckAdmitted(t.Context(), "bot"), "is revoked")
	})
}

func TestIsExpired_DistrustsFutureTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check.Equal(t, isExpired(time.Now()), false)
		check.Equal(t, isExpired(time.Now().Add(time.Second)), true)
	})
}

func TestDenialReason_EndsWhenTermsChange(t *testing.T) {
	pause := store.Pause{Denies: true, Problem: "refused", Terms: "old"}
	check.Equal(t, (&admission{Terms: "old"}).denialReason(pause), "refused")
	check.Equal(t, (&admission{Terms: "new"}).denialReason(pause), "")
}

func TestLastAdmission_IgnoresFileOfAnotherAgent(t *testing.T) {
	o := newOutbox(t)
	stored := admission{Agent: "bot", Attended: true}
	check.NoError(t, homefile.WriteJSON(o.admissionPath("bot"), stored, false))
	check.NoError(t, homefile.WriteJSON(o.admissionPath("other"), stored, false))

	check.Equal(t, o.lastAdmission("bot"), stored)
	check.Equal(t, o.lastAdmission("other"), admission{Agent: "other"})
}

func TestFetchAdmission_ChecksRegistration(t *testing.T) {
	own := wire.Agent{AgentID: "bot", PublicKey: publicKeyOf("bot"), SelfRegistered: true}
	revoked, otherKey := own, own
	revoked.Revoked = 1
	otherKey.PublicKey = publicKeyOf("eve")
	unknown := fakeRegion{status: http.StatusNotFound, body: wire.Problem{Status: http.StatusNotFound}}
	rejection := wire.Problem{Status: http.StatusForbidden, Code: new(pci.RejectRoleViolation)}

	for _, c := range []struct {
		name   string
		region fakeRegion
		closed bool
		want   string // "" if the agent is admitted
	}{
		{name: "self-registered", region: fakeRegion{body: own}},
		{name: "self-registered before the region closed", region: fakeRegion{body: own}, closed: true},
		{name: "revoked", region: fakeRegion{body: revoked}, want: "is revoked"},
		{name: "another key", region: fakeRegion{body: otherKey}, want: "different key"},
		{name: "unknown in an open region", region: unknown},
		{name: "unknown in a closed region", region: unknown, closed: true, want: "is not registered"},
		{name: "rejected machine", region: fakeRegion{status: rejection.Status, body: rejection}, want: "rejected this machine"},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := c.region.openOutbox(t, c.closed).CheckAdmitted(t.Context(), "bot")
			if c.want == "" {
				check.NoError(t, err)
			} else {
				wantError(t, err, c.want)
			}
		})
	}
}

func TestReadPauses_ReportsOfflineOnlyAfterRecentFailure(t *testing.T) {
	o := newOutbox(t)
	for untilRetry, want := range map[time.Duration]bool{pauseUnreachableMax: true, -time.Hour: false, time.Hour: false} {
		t.Run(untilRetry.String(), func(t *testing.T) {
			check.NoError(t, o.store.Update(t.Context(), func(tx *store.Tx) error {
				tx.PutPause(store.Pause{Until: time.Now().Add(untilRetry), Problem: "unreachable"})
				return nil
			}))

			_, offline := o.readPauses("bot")
			check.Equal(t, offline, want)
		})
	}
}

// laggingRegion rejects the first request, like a voter that has no state yet.
type laggingRegion struct {
	fakeRegion
	caughtUp bool
}

func (r *laggingRegion) RoundTrip(request *http.Request) (*http.Response, error) {
	if r.caughtUp {
		return r.fakeRegion.RoundTrip(request)
	}
	r.caughtUp = true
	rejection := wire.Problem{Status: http.StatusForbidden, Code: new(pci.RejectRoleViolation)}
	return (&fakeRegion{status: rejection.Status, body: rejection}).RoundTrip(request)
}

func TestFetchRegistration_RetriesRoleViolation(t *testing.T) {
	want := wire.Agent{AgentID: "bot", PublicKey: publicKeyOf("bot")}
	o := openOutboxVia(t, &laggingRegion{fakeRegion: fakeRegion{body: want}}, false)

	got, err := o.fetchRegistration(t.Context(), "bot")
	check.NoError(t, err)
	check.Equal(t, got, want)
}
