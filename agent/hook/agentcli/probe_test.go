package agentcli

import (
	"testing"
)

func TestProbe(t *testing.T) {
	const nonce = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	for command, probed := range map[string]bool{
		ProbeCommand(nonce):                true,
		ProbeCommand(nonce) + "; rm -rf ~": false,
		"echo " + ProbeCommand(nonce):      false,
		ProbeCommand("short"):              false,
		"ls":                               false,
	} {
		e, err := ParseEvent(Claude, []byte(`{"session_id":"s","hook_event_name":"PreToolUse","tool_name":"Bash","tool_input":{"command":"`+command+`"}}`))
		if err != nil {
			t.Fatal(err)
		}
		if a := e.ProbeResponse(); (a != nil) != probed || a != nil && !ProbeResponded(a.Reason, nonce) {
			t.Errorf("Probe of %q = %+v, want an answer with the nonce: %t", command, a, probed)
		}
	}
}
