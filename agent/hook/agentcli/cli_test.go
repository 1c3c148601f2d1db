package agentcli

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/agents"
)

func TestNames_MatchGuardAgents(t *testing.T) {
	if got, want := Names(), strings.Join(agents.Names(), ", "); got != want {
		t.Errorf("All returns %s, want the CLIs of package agents: %s", got, want)
	}
}
