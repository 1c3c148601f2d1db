package workload

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// Description describes the steps of [CallStep], for the report of a benchmark.
const Description = "FATE-gated session transitions. Each is one tool call, and reports the result of the previous " +
	"one. It has the fields that the hook sends for an agent CLI, with a private input."

// tool is a kind of tool call that the default constitution allows.
type tool struct {
	name    string
	effects []any // sorted
}

func toolOf(call int) tool {
	inProject := func(does, what string) any { return map[string]any{"does": does, "what": what, "where": "project"} }
	switch call % 3 {
	case 0:
		return tool{
			"Bash",
			[]any{inProject("read", "files"), inProject("run", "code"), inProject("write", "files")},
		}
	case 1:
		return tool{"Read", []any{inProject("read", "files")}}
	}

	return tool{"Edit", []any{inProject("write", "files")}}
}

// CallStep returns a call of a session in which an agent calls one tool after the other. The first one is number 0, and
// follows session.open. Like the hook by default, it has digests in place of the input and the output, so the leader
// has nothing to analyze. [Calls.Step] sends the input.
func CallStep(id string, number int, head string) Step {
	digest := func(of string) string {
		sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %s", id, number, of))
		return hex.EncodeToString(sum[:])
	}
	sealed := func(of string) any {
		d := digest(of)
		return map[string]any{"digest": d, "ref": d[:32]}
	}

	line := digest("line")
	meta := map[string]any{
		"record":          "digest",
		"at":              "2026-03-02T12:00:00.000Z",
		"event":           "PreToolUse",
		"cli":             "claude-code",
		"cli_session":     id,
		"cli_version":     "2.1.358",
		"person":          "ada",
		"host":            "workstation",
		"log":             map[string]any{"id": line[:32], "digest": line},
		"evaluated_by":    digest("policy"),
		"dir":             digest("dir"),
		"call":            "toolu_" + line[:24],
		"permission_mode": "default",
		"result":          "done",
		"took_ms":         120,
		"output":          sealed("output"),
	}

	t := toolOf(number)
	data := map[string]any{"session": id, "tool": t.name, "input": sealed("input"), "effects": t.effects, "meta": meta}
	if number > 0 {
		data["previous"] = "done"
	}
	return Step{Action: action.SessionTransition, Head: head, Data: data}
}

// CheckGated returns an error unless the details of an accepted proof show a tool call that went through the gates:
// FATE passed it, the budget counted it, and the NTU observed the result of any previous call. A benchmark counts only
// such proofs.
func CheckGated(d *outcome.Details) error {
	switch {
	case d.Fate == nil || !d.Fate.Passed:
		return fmt.Errorf("the step of session %q to %q is no transition that FATE has passed", d.Session, d.State)
	case d.Budget == nil:
		return fmt.Errorf("the call of session %q got no budget", d.Session)
	case d.From == "computing" && d.NTU == nil:
		return fmt.Errorf("the call of session %q does not report the previous result", d.Session)
	}
	return nil
}
