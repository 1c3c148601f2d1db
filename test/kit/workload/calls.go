package workload

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/outcome"
)

// Description describes the steps of [CallStep], for the report of a benchmark.
const Description = "FATE-gated session transitions, with the members that the hook sends for tool calls of an agent " +
	"CLI. A call has two: " +
	"to computing, through committed and active (its effects meet the rules, and it gets a budget), " +
	"and to validated (its result, charged to that budget)."

// tool is a kind of tool call that the default constitution allows.
type tool struct {
	name, operationType, task string
	effects                   []any // sorted
}

func toolOf(call int) tool {
	inProject := func(does, what string) any { return map[string]any{"does": does, "what": what, "where": "project"} }
	switch call % 3 {
	case 0:
		return tool{
			"bash", "execute", "transform",
			[]any{inProject("read", "files"), inProject("run", "code"), inProject("write", "files")},
		}
	case 1:
		return tool{"read", "read", "lookup", []any{inProject("read", "files")}}
	}

	return tool{"edit", "write", "transform", []any{inProject("write", "files")}}
}

// CallStep returns transition n of a session in which an agent calls one tool after the other. The first one is number
// 0, and follows session.open. Like the hook by default, it has digests in place of a call's input and output.
func CallStep(id string, n int, head string) Step {
	call := n / 2
	t := toolOf(call)
	digest := func(of string) string {
		sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %s", id, call, of))
		return hex.EncodeToString(sum[:])
	}
	sealed := func(of string) any {
		d := digest(of)
		return map[string]any{"tool": t.name, "digest": d, "ref": d[:32]}
	}
	data := map[string]any{}
	meta := map[string]any{}
	describe := func(to, verb, object, operationType, description string, input any) {
		data["session"] = id
		data["to"] = to
		data["input"] = input
		data["meta"] = meta
		meta["description"] = description
		data["operation"] = verb + "_" + object
		data["intent"] = verb + " " + object
		data["operation_type"] = operationType
	}
	if n%2 == 0 {
		line := digest("line")
		meta = map[string]any{
			"record":          "digest",
			"at":              "2026-03-02T12:00:00.000Z",
			"event":           "PreToolUse",
			"cli":             "claude-code",
			"cli_session":     id,
			"cli_version":     "2.1.358",
			"person":          "ada",
			"host":            "laptop",
			"log":             map[string]any{"id": line[:32], "digest": line},
			"judged_by":       digest("policy"),
			"folder":          digest("folder"),
			"call":            "toolu_" + line[:24],
			"permission_mode": "default",
		}

		describe("computing", "use", t.name, t.operationType,
			"A tool call of an agent, as its CLI reported it before it ran.", sealed("input"))
		data["task"] = t.task
		data["effects"] = t.effects
		data["via"] = []any{"committed", "active"}
		if call == 0 {
			data["via"] = []any{"active"}
		}
	} else {
		meta = map[string]any{"record": "digest", "event": "PostToolUse", "result": "done", "took_ms": 120}
		describe("validated", "return", t.name, "read",
			"What a tool call of an agent returned, as its CLI reported it.", sealed("output"))
		data["use"] = map[string]any{"tokens": 200, "time_ms": 120} // the hook reports no use, but other agents do
	}

	data["observation"] = 1.0
	return Step{Action: action.SessionTransition, Head: head, Data: data}
}

// CheckGated returns an error unless the details of an accepted proof show that it was a transition that went through
// the gates: the NTU observed it, FATE passed it, and a step to computing got a budget. A benchmark counts only such
// proofs.
func CheckGated(d *outcome.Details) error {
	switch {
	case d.Fate == nil || !d.Fate.Passed || d.NTU == nil:
		return fmt.Errorf("the step of session %q to %q is no transition that FATE has passed", d.Session, d.State)
	case d.State == "computing" && (d.Budget == nil || d.Budget.Allocated == nil):
		return fmt.Errorf("the step of session %q to computing got no budget", d.Session)
	}
	return nil
}
