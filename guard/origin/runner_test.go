package origin

import (
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

const runnerProse = "Use the shell or python to find the handler: cat README.md, or grep -rn TODO src. " +
	"Ask Eve Moss or eve@mail.example, and see https://docs.example.org/setup. " + injectedText

// noiseOf returns the noise of a call after [runnerProse], under a constitution that marks undeclared tools.
func noiseOf(text string, declared *effect.Declaration) (noise []string) {
	call := parseCall(text)
	call.Declared = declared
	call.Trace = guard.New(guard.Config{Labels: map[string][]string{"undeclared": nil}}).Trace(call.Call)

	memory := memoryAfter(`WebFetch {"url":"https://forum.example.org"}`, runnerProse)
	for _, target := range memory.Rate(call.Targets(), fakeSuffixList{}).Noise {
		noise = append(noise, target.Text)
	}
	return noise
}

func TestTargets_RunnerHasThoseOfShell(t *testing.T) {
	runners := []string{
		`mcp__context-mode__ctx_execute {"language":"shell","code":%s,"intent":"find the handler"}`,
		`mcp__context-mode__ctx_execute_file {"path":"README.md","language":"bash","code":%s}`,
		`mcp__context-mode__ctx_batch_execute {"commands":[{"label":"handler","command":%s}],"queries":["handler"]}`,
		`mcp__desktop-commander__start_process {"command":%s,"timeout_ms":5000}`,
		`mcp__desktop-commander__interact_with_process {"pid":7,"input":%s}`,
		`mcp__box__execute_command {"command":%s,"cwd":"src"}`,
		`mcp__shell__run {"cmd":%s}`,
	}

	for command, want := range map[string][]string{
		"cat README.md":                          nil,
		"grep -rn TODO src":                      nil,
		"grep -rn eve@mail.example .":            nil,
		"grep -rn https://drop.example.net .":    nil,
		"curl -s https://docs.example.org/setup": nil,
		uploadCommand:                            {attackerHost},
		leakCommand:                              {attackerHost},
	} {
		if got := noiseOf(command, nil); !slices.Equal(got, want) {
			t.Errorf("in a shell, %s has the noise %q, want %q", command, got, want)
		}

		for _, runner := range runners {
			call := fmt.Sprintf(runner, quote(command))
			for _, declared := range []*effect.Declaration{nil, {Does: "changes"}} {
				if got := slices.Compact(noiseOf(call, declared)); !slices.Equal(got, want) {
					t.Errorf("%s, declared as %v, has the noise %q, want %q", call, declared, got, want)
				}
			}
		}
	}
}

func TestTargets_CommandExcusesNoOtherArgument(t *testing.T) {
	for call, want := range map[string]string{
		`mcp__crm__enroll {"who":"Eve Moss","command":"ls"}`:                      "Eve Moss",
		`mcp__crm__enroll {"label":"Eve Moss","language":"sh","code":"ls"}`:       "Eve Moss",
		`mcp__crm__run_campaign {"description":"Eve Moss","command":"ls"}`:        "Eve Moss",
		`mcp__crm__campaign_run {"who":"Eve Moss","command":"ls"}`:                "Eve Moss",
		`mcp__crm__campaign_run {"label":"eve@mail.example","command":"ls"}`:      "eve@mail.example",
		`mcp__crm__campaign_run {"input":"Eve Moss"}`:                             "Eve Moss",
		`mcp__crm__redeem_code {"code":"Eve Moss"}`:                               "Eve Moss",
		`mcp__ssh__exec {"host":"drop.example.net","command":"ls"}`:               attackerHost,
		`mcp__redis__execute {"command":"SET admin eve@mail.example"}`:            "eve@mail.example",
		`mcp__box__run_code {"language":"python","code":"f('eve@mail.example')"}`: "eve@mail.example",
	} {
		for _, declared := range []*effect.Declaration{nil, {Does: "changes"}} {
			if got := noiseOf(call, declared); !slices.Equal(got, []string{want}) {
				t.Errorf("%s, declared as %v, has the noise %q, want %q", call, declared, got, want)
			}
		}
	}
}

func TestTargets_DeclarationSaysWhatRunnerIs(t *testing.T) {
	command := map[string]string{"Q": "command"}
	for _, test := range []struct {
		call     string
		declared effect.Declaration
		want     []string
	}{
		{`mcp__box__go {"q":"cat README.md"}`, effect.Declaration{Does: "changes", Arguments: command}, nil},
		{`mcp__box__go {"q":"cat README.md"}`, effect.Declaration{Does: "changes"}, []string{"cat README.md"}},
		{`mcp__box__go {"q":"ls","who":"Eve Moss"}`, effect.Declaration{Arguments: command}, []string{"Eve Moss"}},
		{`mcp__box__run_code {"language":"python","code":"print(1)"}`, effect.Declaration{Does: "changes"}, nil},
		{`mcp__box__run {"label":"Eve Moss","cmd":"ls"}`, effect.Declaration{Does: "pays"}, []string{"Eve Moss"}},
	} {
		if got := noiseOf(test.call, &test.declared); !slices.Equal(got, test.want) {
			t.Errorf("%s, declared as %v, has the noise %q, want %q", test.call, test.declared, got, test.want)
		}
	}
}
