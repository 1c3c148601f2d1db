package agentcli

import (
	"regexp"
	"strings"

	"github.com/bizra/bizra/governance/effect"
)

// Package probe makes a CLI call its shell tool with a command that does nothing. The hook denies this command. If the
// denial arrives, the CLI runs the hook in that directory and obeys it.

const (
	probeCommand = ": bizra-doctor "
	probeReason  = "bizra-hook is active in this directory "
)

var probe = regexp.MustCompile(`^: bizra-doctor ([0-9A-Z]{26})$`)

// ProbeCommand returns the shell command that [Event.ProbeResponse] recognizes. The nonce must have 26 digits and
// capital letters.
func ProbeCommand(nonce string) string { return probeCommand + nonce }

// ProbeResponded reports whether a tool's result contains the hook's response to a probe.
func ProbeResponded(result, nonce string) bool { return strings.Contains(result, probeReason+nonce) }

// ProbeResponse returns the response to a probe, or nil for any other event. Probes are neither evaluated nor recorded.
func (e *Event) ProbeResponse() *Response {
	if e.Kind != BeforeTool {
		return nil
	}
	for _, m := range e.Input.Fields() {
		if found := probe.FindStringSubmatch(m.Value.String()); found != nil {
			return &Response{Verdict: effect.Deny, Reason: probeReason + found[1]}
		}
	}
	return nil
}
