package outbox

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Agents, models and servers choose parts of a record, such as the names of sessions and tools. They must not be able
// to choose them so that the region refuses it. So whatever looks like a credential is replaced before signing. If the
// region still refuses a record, a stand-in takes its place, in which they have chosen nothing.

// standInStep returns the stand-in for an item's step. It keeps the call's effects, decision, result and spending, and
// the reference to this machine's log. It only suspends the session, so no rule denies it.
func standInStep(item *store.Item) store.Step {
	// If the step cannot be read, the effects are unknown.
	original, _ := pci.Parse(item.Step.Data, pci.Limits{BytesMax: redact.InputBytesMax})

	data := StepData{To: StateSuspended, Reason: "the region rejected a record"}
	data.Meta = standInMeta(item, original)
	if spent := item.Spent; spent != (budget.Amount{}) {
		data.Spent = &budget.Amount{
			Tokens: min(spent.Tokens, budget.AmountMax),
			Cost:   min(spent.Cost, budget.AmountMax),
		}
	}

	// Only one entry of a call may have its effects, or the call would be listed twice.
	_, hasEffects := original.Get("effects")
	isCall := hasEffects || (data.Meta.Log.ID == "" && item.Kind != store.ItemStop)
	if isCall && len(item.Proofs) == 0 {
		data.Effects = validEffects(original)
	}
	return data.Step()
}

// standInMeta returns the metadata of a stand-in, which is a bounded subset of the original step's.
func standInMeta(item *store.Item, original pci.Value) wire.CallMeta {
	ifShort := func(value string) string {
		if len(value) > redact.IDBytesMax {
			return ""
		}
		return value
	}

	originalMeta := wire.ReadCallMeta(original)
	meta := wire.CallMeta{
		Description: "Placeholder for a record that the region did not accept. " +
			"See the log on the agent's machine for details.",
		StandIn:     true,
		Verdict:     ifShort(originalMeta.Verdict),
		Rule:        ifShort(originalMeta.Rule),
		EvaluatedBy: ifShort(originalMeta.EvaluatedBy),
		CLI:         ifShort(originalMeta.CLI),
	}

	// The stand-in must cost no reputation if the refused step's entry already has, or if the denial is late; see
	// [downgradeLateDenial].
	if (len(item.Proofs) > 0 || isLate(item)) && meta.Verdict == wire.VerdictDenied {
		meta.Verdict = wire.VerdictWithheld
	}
	if originalMeta.Log.ID != "" {
		meta.Log = originalMeta.Log
		meta.At = originalMeta.At
	}
	if item.Kind == store.ItemCall {
		meta.Result = ResultIn(&originalMeta)
	}
	if original.At("approval").String() == outcome.ApprovalPrompt || originalMeta.Approval == outcome.ApprovalPrompt {
		meta.Approval = outcome.ApprovalPrompt
	}
	return meta
}

// validEffects returns the effects in the data of a step, or an unknown effect if no region could read them.
func validEffects(data pci.Value) []effect.Effect {
	unknown := []effect.Effect{effect.UnknownTool()}
	only, err := pci.FromGo(map[string]any{"effects": data.At("effects")})
	if err != nil {
		return unknown
	}

	fields := pci.ReadObject(only)
	effects := effect.ReadList(fields)
	if fields.Done() != nil {
		return unknown
	}
	return effects
}

// redactCredentials returns the data of a step, with a keyed digest in place of everything that looks like a
// credential.
func (o *Outbox) redactCredentials(data json.RawMessage) json.RawMessage {
	if !secret.Contains(string(data)) {
		return data
	}

	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	var value any
	if decoder.Decode(&value) != nil {
		return data // signing reports it
	}
	return homefile.Encode(o.redactValue(value))
}

// redactValue redacts the credentials in all strings and member names of a decoded JSON value. It modifies arrays in
// place.
func (o *Outbox) redactValue(value any) any {
	switch value := value.(type) {
	case string:
		return o.redactString(value)
	case []any:
		for i := range value {
			value[i] = o.redactValue(value[i])
		}
		return value
	case map[string]any:
		object := make(map[string]any, len(value))
		for name, field := range value {
			object[o.redactString(name)] = o.redactValue(field)
		}
		return object
	default:
		return value
	}
}

// redactString replaces each credential in text with a keyed digest. If a node would still refuse the result, it
// replaces the whole text.
func (o *Outbox) redactString(text string) string {
	digest := func(credential string) string {
		return "digest-" + o.settings.KeyedDigest("credential", credential)[:12]
	}

	var replaced strings.Builder
	from := 0
	for _, match := range secret.Find(text) {
		replaced.WriteString(text[from:match.Start])
		replaced.WriteString(digest(text[match.Start:match.End]))
		from = match.End
	}
	replaced.WriteString(text[from:])

	// After "password=", the digest looks like a credential too.
	if redact.NodeRefuses(replaced.String()) {
		return digest(text)
	}
	return replaced.String()
}

// withholdRefusedAttachments returns the attachments that a node accepts with a proof. A node requires the input and
// the directories that a step refers to, so this also updates fields if they are withheld.
func withholdRefusedAttachments(
	fields map[string]any, data pci.Value, all []attachment.Attachment,
) []attachment.Attachment {
	input := attachment.Find(all, data.At("input"))
	request := attachment.Find(all, data.At("request"))
	isRefused := func(a attachment.Attachment) bool {
		hasArguments := (input != nil && a == *input) || (request != nil && a == *request)
		return redact.NodeRefuses(a.Text) || (hasArguments && secret.FindPassword(a.Text) != "")
	}
	attachments := slices.DeleteFunc(slices.Clone(all), isRefused)

	refusesInput := input != nil && !slices.Contains(attachments, *input)
	if refusesInput {
		fields["input"] = input.PrivateFields()
	}

	directories := attachment.Find(all, data.At("directories"))
	if directories != nil && (refusesInput || !slices.Contains(attachments, *directories)) {
		delete(fields, "directories")
		attachments = slices.DeleteFunc(attachments, func(t attachment.Attachment) bool { return t == *directories })
	}
	return attachments
}
