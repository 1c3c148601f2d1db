package govern

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
)

// Agents, models and servers choose parts of a record, such as the names of sessions and tools. They must not be able
// to choose them so that the region refuses it. So whatever looks like a credential is replaced before signing. If the
// region still refuses a record, a stand-in takes its place, in which they have chosen nothing.

// standIn returns the step that replaces the undecided steps of an item. It has the call's effects, the decision, the
// result, what was spent, and the line in this machine's log. It only suspends the session, so no rule refuses it.
func (i *OutboxItem) standIn() Step {
	var original pci.Value
	if len(i.Steps) > 0 {
		original, _ = pci.Parse(i.Steps[0].Data, pci.Limits{BytesMax: inputBytesMax}) // without it, the effects are unknown
	}
	logged := LoggedIn(original)

	const description = "Stands in for a record that the region did not take. The log of its machine has the rest."
	data := transition(stateSuspended, "replace_record", "session", map[string]string{}, description)
	data.Reason = "the region refused a record"
	data.Meta["stand_in"] = true
	if spent := i.uncounted(); spent != (budget.Amount{}) {
		data.Spent = &spent
	}

	if logged.ID != "" {
		data.Meta["log"] = map[string]string{"id": logged.ID, "digest": logged.Digest}
		data.Meta["at"] = logged.At
	}
	for _, name := range []string{"verdict", "rule", "judged_by", "cli"} {
		if value := original.At("meta", name).String(); value != "" && len(value) <= idBytesMax {
			data.Meta[name] = value
		}
	}
	if i.Kind == itemCall && logged.Result != "" {
		data.Meta["result"] = logged.Result
	}
	if logged.Click {
		data.Meta["approval"] = ApprovalClick
	}

	// Only one entry of a call may have its effects, or the call would be listed twice.
	_, hasEffects := original.Get("effects")
	isCall := hasEffects || (logged.ID == "" && i.Kind != itemStop)
	if isCall && len(i.Proofs) == 0 {
		data.Effects = validEffects(original)
		data.OperationType = operationType(data.Effects)
	}
	return data.step()
}

// validEffects returns the effects in the data of a step, or an unknown effect if no region could read them.
func validEffects(data pci.Value) []effect.Effect {
	unknown := []effect.Effect{effect.UnknownTool()}
	only, err := pci.FromGo(map[string]any{"effects": data.At("effects")})
	if err != nil {
		return unknown
	}

	members := pci.ReadObject(only)
	effects := effect.ReadList(members)
	if members.Done() != nil {
		return unknown
	}
	return effects
}

// uncounted returns what an item has spent, unless the region has accepted the step that says so.
func (i *OutboxItem) uncounted() budget.Amount {
	if i.Spent == (budget.Amount{}) {
		return i.Spent
	}

	for n, proof := range i.Proofs[:min(len(i.Proofs), len(i.Steps))] {
		var data struct{ Spent *budget.Amount }
		if proof.Name == pci.Success.String() && json.Unmarshal(i.Steps[n].Data, &data) == nil && data.Spent != nil {
			return budget.Amount{}
		}
	}
	return budget.Amount{Tokens: min(i.Spent.Tokens, budget.AmountMax), Cost: min(i.Spent.Cost, budget.AmountMax)}
}

// withoutCredentials returns the data of a step, with a keyed digest in place of all that looks like a credential.
func (g *Governor) withoutCredentials(data json.RawMessage) json.RawMessage {
	if !secret.In(string(data)) {
		return data
	}

	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	var value any
	if decoder.Decode(&value) != nil {
		return data // signing reports it
	}
	return encode(g.digestCredentials(value))
}

// digestCredentials replaces the credentials in all strings and names of a decoded JSON value.
func (g *Governor) digestCredentials(value any) any {
	switch value := value.(type) {
	case string:
		return g.digestMatches(value)
	case []any:
		for i := range value {
			value[i] = g.digestCredentials(value[i])
		}
		return value
	case map[string]any:
		object := make(map[string]any, len(value))
		for name, member := range value {
			object[g.digestMatches(name)] = g.digestCredentials(member)
		}
		return object
	default:
		return value
	}
}

func (g *Governor) digestMatches(text string) string {
	digest := func(credential string) string { return "digest-" + g.keyed("credential", credential)[:12] }

	var replaced strings.Builder
	from := 0
	for _, match := range secret.Find(text) {
		replaced.WriteString(text[from:match.Start])
		replaced.WriteString(digest(text[match.Start:match.End]))
		from = match.End
	}
	replaced.WriteString(text[from:])

	// After "password=", the digest looks like a credential too.
	if nodeRefuses(replaced.String()) {
		return digest(text)
	}
	return replaced.String()
}

// nodeRefuses reports whether a node would find a credential in a string of a proof. It searches the string as JSON.
func nodeRefuses(text string) bool { return secret.In(string(pci.AppendString(nil, text))) }

// sendableTexts returns the texts that a node takes beside a proof. The proof keeps the digests of the others.
func sendableTexts(texts []detached.Text) []detached.Text {
	return slices.DeleteFunc(texts, func(t detached.Text) bool { return nodeRefuses(t.Text) })
}
