package lake

import (
	"cmp"
	"slices"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	claimedMax = 1 << 40             // An agent can claim any tokens and cost. This limit keeps sums from overflowing.
	millisMax  = 253_402_300_799_999 // the end of the year 9999, the last that all engines can show
)

// Schema returns the columns of a table. A column is null if the entry has nothing for it.
func Schema() *arrow.Schema {
	long := arrow.PrimitiveTypes.Int64
	double := arrow.PrimitiveTypes.Float64
	text := arrow.BinaryTypes.String
	fields := []arrow.Field{{Name: "idx", Type: long}, {Name: "time", Type: arrow.FixedWidthTypes.Timestamp_us}}
	add := func(t arrow.DataType, names ...string) {
		for _, name := range names {
			fields = append(fields, arrow.Field{Name: name, Type: t, Nullable: true})
		}
	}

	add(text, "agent", "session", "action", "outcome", "reason", "state", "tool", "rule", "verdict", "approver")
	add(text, "result", "previous")
	add(arrow.ListOf(text), "effects", "labels")
	add(double, "ihsan", "claimed_snr", "measured_snr", "fate")
	add(text, "model")
	add(long, "input_tokens", "cached_tokens", "output_tokens", "cost")
	add(text, "registered", "owner")
	return arrow.NewSchema(append(fields, arrow.Field{Name: "entry", Type: text}), nil)
}

// A row has the value of each column that is not null: an int64, arrow.Timestamp, float64, string or []string.
type row map[string]any

// rowOf derives a row from its entry alone, so that rows can be verified in any order. A change here makes existing
// tables fail verification.
func rowOf(e *entry.Entry, text string) row {
	r := make(row, 32)
	r["idx"] = e.Index
	r["action"] = e.Kind
	r["entry"] = text

	// Log time stays ahead after a clock was wrong.
	r["time"] = arrow.Timestamp(min(max(e.ClockMillis(), 0), millisMax) * 1000)
	if e.Envelope != nil {
		r.addProof(e)
	}
	return r
}

func (r row) addProof(recorded *entry.Entry) {
	result := &recorded.Outcome
	actionName := recorded.Envelope.Payload.Action
	data := recorded.Envelope.Payload.Data
	accepted := result.Code == pci.Success
	r["action"] = actionName
	r["outcome"] = wire.OutcomeDenied
	r["ihsan"] = recorded.Envelope.Metadata.IhsanScore
	r["claimed_snr"] = recorded.Envelope.Metadata.SNRScore
	if accepted {
		r["outcome"] = wire.OutcomeAccepted
	}

	r.set("agent", recorded.Envelope.Sender.AgentID)
	r.set("reason", result.Reason)
	r.set("state", result.State)
	if result.Targets != nil {
		r["measured_snr"] = result.Targets.MeasuredSNR
	}
	if result.Fate != nil {
		r["fate"] = result.Fate.Composite
	}
	if actionName == action.AgentRegister && accepted {
		r.set("registered", data.At("agent_id").String())
		r.set("owner", data.At("owner").String())
	}
	if action.SessionFamily.Has(actionName) {
		r.set("session", data.At("session").String())
	}
	if actionName == action.SessionTransition {
		r.addTransition(recorded, accepted)
	}

	if result.Ruling != nil {
		r.set("rule", result.Ruling.Rule)

		// A denied call has used no approval, even if it names one.
		if accepted {
			r.set("approver", cmp.Or(result.Ruling.Approver, result.Ruling.Approval))
		}
	}
}

func (r row) addTransition(e *entry.Entry, accepted bool) {
	data := e.Envelope.Payload.Data
	meta := wire.ReadCallMeta(data)
	tool := data.At("tool").String()
	r.set("tool", tool)

	// A step without a tool can end a model call. No other tool may pass for a model.
	if tool == "" || tool == effect.ModelTool {
		r.addModel(meta.Inference, accepted)
	}
	if accepted && e.Outcome.From == session.Computing.String() {
		step := wire.Entry{
			To:       e.Outcome.State,
			Previous: data.At("previous").String(),
			Parents:  []string{e.Envelope.Payload.StateHash},
		}
		r.set("previous", step.ParentResult())
	}

	// The sender cannot relabel a call that FATE has passed.
	if e.Outcome.State != session.Computing.String() {
		r.set("verdict", meta.Verdict)
		r.set("rule", meta.Rule) // the rule that the agent's hook applied; the region's own replaces it
	}

	if effects := e.Effects(); tool != "" || len(effects) > 0 {
		r.set("result", meta.Result)
		r.addEffects(effects)
	}
}

// addEffects uses the words of the entry, because those of [effect.Effect.String] may change with a release.
func (r row) addEffects(effects []effect.Effect) {
	// Queries tell calls from other steps by this column. So a call without effects has an empty list, and not null.
	all := []string{}
	var labels []string
	for _, e := range effects {
		words := strings.Join(e.Words(), " ")
		for _, label := range e.Labels.Names() {
			words += " " + label
			labels = append(labels, label)
		}
		all = append(all, words)
	}

	for name, list := range map[string][]string{"effects": all, "labels": labels} {
		slices.Sort(list)
		if list != nil {
			r[name] = slices.Compact(list)
		}
	}
}

// addModel counts tokens and cost once for a call: in the accepted step with its response. A refused step may be signed
// again.
func (r row) addModel(model *wire.ModelMeta, accepted bool) {
	if model == nil {
		return
	}
	r.set("model", model.Model)
	if model.ModelResponse == nil || !accepted {
		return
	}

	count := func(claimed int64) int64 { return min(max(claimed, 0), claimedMax) }
	r["input_tokens"] = count(model.InputTokens)
	r["cached_tokens"] = count(model.CachedTokens)
	r["output_tokens"] = count(model.OutputTokens)
	if model.Cost != nil {
		r["cost"] = count(*model.Cost)
	}
}

func (r row) set(name, text string) {
	if text != "" {
		r[name] = text
	}
}

// appendValue appends a value of a row to its column.
//
//nolint:errcheck // Schema and rowOf agree on the types
func appendValue(b array.Builder, value any) {
	switch v := value.(type) {
	case nil:
		b.AppendNull()
	case int64:
		b.(*array.Int64Builder).Append(v)
	case arrow.Timestamp:
		b.(*array.TimestampBuilder).Append(v)
	case float64:
		b.(*array.Float64Builder).Append(v)
	case string:
		b.(*array.StringBuilder).Append(v)
	case []string:
		b.(*array.ListBuilder).Append(true)
		b.(*array.ListBuilder).ValueBuilder().(*array.StringBuilder).AppendValues(v, nil)
	}
}

// valueAt is the reverse of appendValue.
func valueAt(column arrow.Array, i int) any {
	if column.IsNull(i) {
		return nil
	}

	switch c := column.(type) {
	case *array.Timestamp:
		return c.Value(i)
	case array.ListLike:
		list := []string{}
		for from, to := c.ValueOffsets(i); from < to; from++ {
			list = append(list, c.ListValues().ValueStr(int(from)))
		}
		return list
	}

	return column.GetOneForMarshal(i)
}
