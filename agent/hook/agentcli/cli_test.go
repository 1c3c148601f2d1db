package agentcli

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/agents"
)

func TestNames_MatchGuardAgents(t *testing.T) {
	if got, want := Names(), strings.Join(agents.Names(), ", "); got != want {
		t.Errorf("All returns %s, want the CLIs of package agents: %s", got, want)
	}
}

// A trial must never reach the user's real model, or continue a real session unless it is asked to.
func TestLaunch_UsesStandInModel(t *testing.T) {
	const model, prompt = "http://127.0.0.1:9", "two words"
	resumes := func(arg string) bool { return arg == "--continue" || strings.HasSuffix(arg, "resume") }
	for _, c := range All() {
		for _, trial := range []Trial{{}, {Resume: true}, {Once: true}} {
			trial.Model, trial.Prompt = model, prompt
			args, env := c.Launch(trial)
			usesModel := strings.Contains(strings.Join(slices.Concat(args, env), " "), model)
			if !usesModel || !slices.Contains(args, prompt) || slices.ContainsFunc(args, resumes) != trial.Resume {
				t.Errorf("%s with %+v: the arguments are %q, and the environment is %q", c.Name, trial, args, env)
			}
		}
	}
}
