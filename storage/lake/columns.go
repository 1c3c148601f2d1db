package lake

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	claimedMax = 1 << 40             // An agent can claim any tokens and cost. This limit keeps sums from overflowing.
	millisMax  = 253_402_300_799_999 // the end of the year 9999, the last that all engines can show
)

// Format is the version of a table's columns and of their meaning. Raise it with any change to [Schema] or to the
// result of [rowOf]. Every version keeps the columns idx and entry, and the table's properties.
const Format = "1"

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

	add(text, "agent", "agent_name", "owner", "session", "action", "outcome", "reason", "state")
	add(text, "tool", "verdict", "rule", "approver", "approved_by", "result")
	add(long, "request", "ends", "charged_entry")
	add(text, "previous")
	add(arrow.ListOf(text), "effects", "labels", "other_rules")
	add(text, "amounts")
	add(double, "ihsan", "claimed_snr", "measured_snr", "fate")
	add(text, "model")
	add(long, "input_tokens", "cached_tokens", "output_tokens", "cost")
	return arrow.NewSchema(append(fields, arrow.Field{Name: "entry", Type: text}), nil)
}

// A row has the value of each column that is not null: an int64, arrow.Timestamp, float64, string or []string.
type row map[string]any

// rowOf derives a row from its entry alone, so that rows can be verified in any order. A change here, or in package
// calls, requires a new [Format].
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
	accepted := result.Code == pci.Success
	r["action"] = recorded.Envelope.Payload.Action
	r["outcome"] = wire.OutcomeDenied
	r["ihsan"] = recorded.Envelope.Metadata.IhsanScore
	r["claimed_snr"] = recorded.Envelope.Metadata.SNRScore
	if accepted {
		r["outcome"] = wire.OutcomeAccepted
	}

	r.set("agent", recorded.Envelope.Sender.AgentID)
	r.set("session", result.Session)
	r.set("reason", result.Reason)
	r.set("state", result.State)
	if result.Agent != nil {
		r.set("owner", result.Agent.Owner)
	}
	if result.Targets != nil {
		r["measured_snr"] = result.Targets.MeasuredSNR
	}
	if result.Fate != nil && result.Fate.HasMeasuredEthics() {
		r["fate"] = result.Fate.Composite
	}

	if recorded.Envelope.Payload.Action == action.SessionTransition {
		r.addModel(calls.MetaOf(recorded).Inference, accepted)
	}
	if call := calls.Of(recorded); call != nil {
		r.addCall(&call.Call)
	}
	if followup := calls.FollowupOf(recorded); followup != nil {
		r["ends"] = followup.Call
		r.set("previous", cmp.Or(followup.Result, string(followup.State)))
	}
}

// addCall adds the row that all other readers show too, without what its attachments and later entries add.
func (r row) addCall(call *wire.Call) {
	r["verdict"] = string(call.Verdict)
	r.set("agent_name", call.Agent)
	r.set("tool", call.Tool)
	r.set("rule", call.Rule)
	r.set("approver", call.Approver)
	r.set("approved_by", strings.Join(append(outcome.Signers(call.AlsoApprovedBy), call.ApprovedBy), ","))
	r.set("result", call.Result)
	r.addEffects(call.Effects)
	if call.RequestEntry != 0 {
		r["request"] = call.RequestEntry
	}
	if charged := call.ChargedEntry(); charged != 0 {
		r["charged_entry"] = charged
	}
	if len(call.OtherRules) > 0 {
		r["other_rules"] = call.OtherRules
	}

	// All engines can read JSON, and a number in it keeps every digit of the amount.
	amounts := map[string]json.Number{}
	for argument, millionths := range call.Amounts {
		if (outcome.Amount{Millionths: millionths}).Valid() {
			amounts[argument] = json.Number(effect.FormatAmount(millionths))
		}
	}
	if len(amounts) > 0 {
		text, _ := json.Marshal(amounts) // the numbers are valid
		r["amounts"] = string(text)
	}
}

// addEffects uses the words of the entry, because those of [effect.Effect.String] may change with a release.
func (r row) addEffects(effects []effect.Effect) {
	all := []string{} // a call without effects has an empty list, and not null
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
