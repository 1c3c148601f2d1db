package settings

import (
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// newSignedHome returns a home whose approver has signed the defaults.
func newSignedHome(t *testing.T) *Home {
	t.Helper()
	t.Setenv("HOME", t.TempDir())
	home, err := Open(t.TempDir())
	check.NoError(t, err)
	check.NoError(t, homefile.WriteDurably(home.ApproverPath(), []byte("encrypted")), home.Reload())
	check.NoError(t, home.Sign(fsmtest.Key("approver"), nil))
	return home
}

func policyOf(t *testing.T, home *Home) *Policy {
	t.Helper()
	check.NoError(t, home.Reload())
	policy, err := home.Policy()
	check.NoError(t, err)
	return policy
}
