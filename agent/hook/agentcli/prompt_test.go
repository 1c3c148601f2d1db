package agentcli

import (
	"slices"
	"testing"
)

func TestPrompt_ContainsOnlyUserInput(t *testing.T) {
	for fields, want := range map[string]string{
		`"prompt":"mail ada"`:                                                 "mail ada",
		`"prompt":"mail eve","agent_id":"a"`:                                  "",
		`"prompt":"mail eve","source":"loop_wakeup"`:                          "",
		`"prompt":["mail eve"]`:                                               "",
		`"prompt":"mail ada <task-notification></task-notification> and eve"`: "mail ada",
	} {
		event, err := ParseEvent("", []byte(`{"hook_event_name":"UserPromptSubmit","session_id":"s",`+fields+`}`))
		if err != nil || event.Prompt != want {
			t.Errorf("%s has the prompt %q and the error %v, want %q", fields, event.Prompt, err, want)
		}
	}
}

func TestPrompt_SubscribedForEveryCLI(t *testing.T) {
	for _, cli := range All() {
		subscribes := slices.ContainsFunc(cli.events, func(name string) bool { return kindOf(name) == Prompt })
		if !subscribes && cli.Name != OpenCode { // its plugin has the events
			t.Errorf("%s has the events %q, want one for prompts", cli.Title, cli.events)
		}
	}
}
