package wire

import (
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestAgent_WhoIgnoresSelfChosenOwner(t *testing.T) {
	agent := &Agent{AgentID: "ada", Owner: "acme"}
	check.Equal(t, agent.Who().Owner, "acme")

	agent.SelfRegistered = true
	check.Equal(t, agent.Who().Owner, "")
}
