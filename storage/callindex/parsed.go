package callindex

import (
	"slices"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
)

// parsedEntry is an entry whose payload.data was split into its fields. [pci.Value.Get] would scan the text again for
// each field.
type parsedEntry struct {
	*entry.Entry
	data []pci.Field
	meta wire.CallMeta
	keys wire.Entry // see [Keys]
}

func parseEntry(entry *entry.Entry) *parsedEntry {
	const usualFields = 12

	parsed := &parsedEntry{Entry: entry}
	if entry.Envelope != nil {
		parsed.data = entry.Envelope.Payload.Data.AppendFields(make([]pci.Field, 0, usualFields))
		parsed.meta = wire.CallMetaOf(parsed.at("meta"))
		parsed.dropMisleadingMeta()
	}

	parsed.keys = keysOf(parsed)
	return parsed
}

// auditTool is the tool of a step that records the audit of a model's response.
const auditTool = "audit"

// dropMisleadingMeta keeps a sender from passing off a tool call as a model call or an audit, and from making up
// results.
func (e *parsedEntry) dropMisleadingMeta() {
	meta := &e.meta
	if tool := e.at("tool").String(); tool != "" {
		if tool != effect.ModelTool {
			meta.Inference = nil
		}
		if tool != auditTool {
			meta.Audit = nil
		}
	}

	switch meta.Result {
	case wire.ResultDone, wire.ResultFailed, wire.ResultRefused, wire.ResultBlocked, wire.ResultUnknown:
	default:
		meta.Result = ""
	}
}

// recordsCall reports whether the entry is a tool call, or the mere record of one. Its meta is then about that call.
// The meta of any other step is about the call that the step ends.
func (e *parsedEntry) recordsCall() bool {
	return e.keys.To != "" && (e.at("tool").String() != "" || len(e.at("effects").Elems()) > 0)
}

// parentResult returns the result of the running calls that the entry ends, or "" if it ends none.
func (e *parsedEntry) parentResult() string {
	if e.Outcome.From != session.Computing.String() {
		return ""
	}

	// data.previous cannot say that a call did not run.
	result := e.keys.ParentResult()
	if result == wire.ResultUnknown && e.meta.Result != "" && !e.recordsCall() {
		return e.meta.Result
	}
	return result
}

// tookMillis returns the duration that the entry claims for a call.
func (e *parsedEntry) tookMillis() int64 {
	took := max(0, e.meta.TookMillis)
	if model := e.meta.Inference; model != nil && model.ModelResponse != nil {
		took = max(took, model.TookMillis)
	}
	return took
}

// Report is what a step claims about how a call went.
type Report struct {
	Result     string // of its own call; "" if it has none
	TookMillis int64
	Model      *wire.ModelMeta // may be nil
}

// ReportOf reads the report in an entry's meta, as the index does.
func ReportOf(entry *entry.Entry) Report {
	parsed := parseEntry(entry)
	report := Report{TookMillis: parsed.tookMillis(), Model: parsed.meta.Inference}
	if parsed.recordsCall() {
		report.Result = parsed.meta.Result
	}
	return report
}

// at returns a field of payload.data, or null.
func (e *parsedEntry) at(name string) pci.Value {
	for i := range e.data {
		if e.data[i].Name == name {
			return e.data[i].Value
		}
	}
	return pci.Value{}
}

// has reports whether payload.data has a field, even if it is null.
func (e *parsedEntry) has(name string) bool {
	return slices.ContainsFunc(e.data, func(field pci.Field) bool { return field.Name == name })
}
