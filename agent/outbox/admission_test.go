package outbox

import (
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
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
