package api

import (
	"maps"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
)

// The state machine decodes payloads by hand, so there are no Go types from which to derive their schemas.
// TestOpenAPI_SessionPayloadsMatchDecoder compares the schemas of this file with that decoder.

const hashPattern = "^[0-9a-f]{64}$"

// payloadSchemas returns the schema Payload and its parts, by name.
func payloadSchemas() object {
	const (
		firstStep = "`document_digest` of GET /v1/policy"
		laterStep = "`head` in the previous step's receipt"
		anyStep   = laterStep + "; in a new session, " + firstStep
	)
	steps := []struct {
		name, action, stateHash string
		data                    object
	}{
		{"SessionOpen", action.SessionOpen, firstStep, openData()},
		{"SessionTransition", action.SessionTransition, anyStep, transitionData()},
		{"SessionBranch", action.SessionBranch, laterStep, branchData()},
		{"SessionMerge", action.SessionMerge, "one of `data.heads`", mergeData()},
		{"SessionRollback", action.SessionRollback, laterStep, rollbackData()},
	}

	schemas := object{"AttachmentDigest": attachmentDigestSchema(), "SignedEffect": effectSchema()}
	var variants []object
	for _, step := range steps {
		schemas[step.name+"Data"] = step.data
		schemas[step.name+"Payload"] = payloadSchema([]string{step.action}, ref(step.name+"Data"),
			withDescription(matching(hashPattern), step.stateHash))
		variants = append(variants, ref(step.name+"Payload"))
	}

	var others []string
	for _, info := range action.All() {
		if !action.SessionFamily.Has(info.Name) {
			others = append(others, info.Name)
		}
	}
	schemas["OtherPayload"] = payloadSchema(others,
		withDescription(openObject(nil), "docs/spec/protocol.md lists the fields of each action"),
		withDescription(object{"type": "string", "maxLength": 0}, "empty"))

	schemas["Payload"] = object{
		"description": "Payload is the content of an envelope. Its action determines the fields of its data.",
		"oneOf":       append(variants, ref("OtherPayload")),
	}
	return schemas
}

func payloadSchema(actions []string, data, stateHash object) object {
	return closedObject(object{
		"action":      choice(actions...),
		"data":        data,
		"policy_hash": withDescription(textUpTo(pci.PolicyHashBytesMax), "`policy_hash` of GET /v1/policy"),
		"state_hash":  stateHash,
	}, "action", "data", "policy_hash", "state_hash")
}

// stepData returns the schema of an action's data, with the fields that all steps have.
func stepData(about string, fields object, required ...string) object {
	all := object{
		"session": withDescription(identifier(session.IDBytesMax), "session ID, chosen by the session's first proof"),
		"reason":  withDescription(textOrDigest(session.ReasonBytesMax), "why the agent takes this step"),
	}
	maps.Copy(all, fields)
	return withDescription(closedObject(all, append([]string{"session"}, required...)...), about)
}

func openData() object {
	return stepData("The data of session.open, which opens a session without a tool call.", object{
		"region": withDescription(object{"type": "string"}, "`region` of GET /v1/policy"),
		"tier":   tierSchema(),
		"agents": withDescription(list(textUpTo(entry.AgentIDBytesMax), session.AgentsMax),
			"distinct IDs of other agents that can continue the session"),
	}, "region")
}

func branchData() object {
	return stepData("The data of session.branch, which adds a tip.", object{
		"name": object{"type": "string", "minLength": 1, "maxLength": session.NameBytesMax},
	}, "name")
}

func mergeData() object {
	heads := list(matching(hashPattern), session.TipsMax)
	heads["minItems"] = 2
	return stepData("The data of session.merge, which merges tips that are in the same state.", object{
		"heads": withDescription(heads, "the tips, each once"),
	}, "heads")
}

func rollbackData() object {
	return stepData("The data of session.rollback, which returns to the state of an earlier step.", object{
		"ancestor": withDescription(matching(hashPattern), "head of that step"),
	}, "ancestor", "reason")
}

func transitionData() object {
	const about = "The data of session.transition. Tool calls set session, tool and input; other steps set `to`."
	const descriptionBytesMax = 4 << 10

	return stepData(about, object{
		"region": withDescription(object{"type": "string"}, "`region` of GET /v1/policy; required in a new session"),
		"to": withDescription(choice("active", "computing", "validated", "committed", "suspended", "resumed", "failed",
			"recovered", "terminated"), "the next state; defaults to computing, which makes the step a tool call"),
		"tool": withDescription(textUpTo(1024), "tool name that rules match on; required for a tool call"),
		"input": withDescription(object{},
			"the tool's arguments as any JSON value, or the AttachmentDigest of their canonical form"),
		"directories": withDescription(openObject(nil),
			"dir, project and home, against which the region resolves paths; or the AttachmentDigest of that object"),
		"previous": withDescription(choice("done", "failed"), "result of the previous call; omit if unknown"),
		"tier":     tierSchema(),
		"type":     choice("standard", "recovery"),
		"meta": withDescription(openObject(object{
			"description": textOrDigest(descriptionBytesMax),
			"rationale":   textOrDigest(descriptionBytesMax),
			"key":         ref("AttachmentDigest"),
		}), "up to 64 fields, which are the sender's own claims (docs/spec/protocol.md)"),

		"effects": withDescription(list(ref("SignedEffect"), effect.Max),
			"effects declared by the sender, sorted and distinct; the region adds any that it detects"),
		"targets": withDescription(closedObject(object{
			"signal": integer(0, effect.TargetsMax),
			"noise":  withDescription(integer(0, effect.TargetsMax), "if above 0, an effect must have origin outside"),
		}, "signal", "noise"), "counts for the measured SNR"),
		"cleared": withDescription(list(textUpTo(constitution.ConditionIDBytesMax), 2*constitution.RulesMax),
			"IDs of the conditions that the sender evaluated as false"),
		"amounts": withDescription(object{"type": "object", "additionalProperties": object{"type": "integer"}},
			"argument values that count toward limits, in millionths"),
		"request": withDescription(ref("AttachmentDigest"), "text shown to approvers; if set, the step only requests approval"),
		"approval": withDescription(matching("^(prompt|[0-9a-f]{64})$"),
			"ID of the approved call, or prompt if the agent's own prompt let it run"),
		"conversation": withDescription(matching("^[0-9a-f]{32}$"), "keyed tag of the conversation, which limits its requests"),

		"observation": withDescription(object{"type": "number", "minimum": 0, "maximum": 1}, "how well the work is going"),
		"spent": withDescription(closedObject(object{
			"tokens": integer(0, budget.AmountMax),
			"cost":   integer(0, budget.AmountMax),
		}), "usage of a model call"),
		"serial": withDescription(closedObject(object{
			"machine": identifier(16),
			"series":  identifier(16),
			"number":  integer(1, 1<<52),
		}, "machine", "series", "number"), "per-machine sequence number, used to detect gaps"),
		"resource": withDescription(closedObject(object{
			"type":     choice("cpu", "gpu", "memory", "storage", "bandwidth", "inference", "consensus"),
			"quantity": object{"type": "integer", "format": "int64", "minimum": 1},
		}, "type", "quantity"), "licensed units that the call uses; only in a region with a market"),
	})
}

func tierSchema() object {
	return withDescription(choice("nano", "micro", "meso", "macro", "mega"), "budget of the session that this step opens")
}

func effectSchema() object {
	label := object{"type": "string", "pattern": "^[a-z0-9-]+$", "maxLength": effect.LabelBytesMax}
	return withDescription(closedObject(object{
		"does":   choice(effect.Strings(effect.Verbs())...),
		"what":   choice(effect.Strings(effect.Nouns())...),
		"where":  choice(effect.Strings(effect.Places())...),
		"whole":  withDescription(object{"type": "boolean"}, "affects the whole target, not just part of it"),
		"lost":   withDescription(object{"type": "boolean"}, "neither git nor a build can restore it"),
		"origin": choice(string(effect.Outside)),
		"labels": withDescription(list(label, effect.LabelsMax), "sorted and distinct"),
	}, "does", "what", "where"), "SignedEffect is an effect that the sender declares (docs/spec/governance.md).")
}

func attachmentDigestSchema() object {
	return withDescription(closedObject(object{
		"sha256":  withDescription(matching(hashPattern), "digest of the salt and the text"),
		"length":  withDescription(integer(1, attachment.TextBytesMax), "in code points"),
		"entropy": object{"type": "number", "minimum": 0, "maximum": 1},
	}, "sha256", "length", "entropy"), "AttachmentDigest stands for an erasable attachment (docs/spec/envelope.md).")
}

func ref(name string) object { return object{"$ref": "#/components/schemas/" + name} }

func withDescription(schema object, about string) object {
	schema["description"] = about
	return schema
}

// closedObject returns the schema of an object that has no other fields.
func closedObject(fields object, required ...string) object {
	schema := object{"type": "object", "properties": fields, "additionalProperties": false}
	if len(required) > 0 {
		schema["required"] = required
	}
	return schema
}

// openObject returns the schema of an object that may have other fields.
func openObject(fields object) object {
	schema := object{"type": "object", "additionalProperties": true}
	if fields != nil {
		schema["properties"] = fields
	}
	return schema
}

func list(item object, countMax int) object {
	return object{"type": "array", "items": item, "maxItems": countMax}
}

func choice(values ...string) object { return object{"type": "string", "enum": values} }

func matching(pattern string) object { return object{"type": "string", "pattern": pattern} }

func integer(low, high int64) object {
	return object{"type": "integer", "format": "int64", "minimum": low, "maximum": high}
}

// textUpTo is exact only for ASCII, because JSON Schema counts characters and a region counts bytes.
func textUpTo(bytesMax int) object { return object{"type": "string", "maxLength": bytesMax} }

func textOrDigest(bytesMax int) object {
	return object{"oneOf": []object{textUpTo(bytesMax), ref("AttachmentDigest")}}
}

func identifier(bytesMax int) object {
	return object{"type": "string", "pattern": "^[A-Za-z0-9._-]+$", "maxLength": bytesMax}
}
