package login

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/check"
)

// An agent's login was registered when it joined. The nil client shows that the region is not asked.
func TestRegisterAgent_DoesNothingForAgentLogin(t *testing.T) {
	c := newLoggedInContext(t, fsmtest.New(1, 1).Document)
	c.Role = string(grant.Agent)

	registered, err := c.RegisterAgent(t.Context(), nil, nil)
	check.NoError(t, err)
	check.Equal(t, registered, false)
}
