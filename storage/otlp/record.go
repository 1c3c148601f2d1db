package otlp

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	collector "go.opentelemetry.io/proto/slim/otlp/collector/logs/v1"
	common "go.opentelemetry.io/proto/slim/otlp/common/v1"
	logs "go.opentelemetry.io/proto/slim/otlp/logs/v1"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/storage/callindex"
)

const eventName = "bizra.tool_call"

// buildRequest returns a request with the records of calls.
func (e *Exporter) buildRequest(calls []callindex.Unsent) *collector.ExportLogsServiceRequest {
	records := make([]*logs.LogRecord, len(calls))
	now := time.Now()
	for i := range calls {
		c := calls[i].Call
		if e.cfg.Receiver.WithoutCommands {
			c.Command = ""
			c.Part = ""
			c.Arguments = ""
			c.Description = ""
			c.Reason = ""
		}
		records[i] = recordOf(&c, e.cfg.Region, now)
	}

	return &collector.ExportLogsServiceRequest{ResourceLogs: []*logs.ResourceLogs{{
		Resource: e.cfg.resource(),
		ScopeLogs: []*logs.ScopeLogs{
			{
				Scope: &common.InstrumentationScope{
					Name:    "github.com/bizra/bizra/storage/otlp",
					Version: e.cfg.Version,
				},
				LogRecords: records,
			},
		},
	}}}
}

// recordOf returns the record of a call in its present state. Attributes without "bizra." are from OpenTelemetry.
// Its gen_ai.tool.call.id and gen_ai.conversation.id are missing, because the index does not have the model provider's
// ids.
func recordOf(call *wire.Call, region string, now time.Time) *logs.LogRecord {
	record := &logs.LogRecord{
		EventName:            eventName,
		ObservedTimeUnixNano: unixNanos(now),
		SeverityNumber:       logs.SeverityNumber_SEVERITY_NUMBER_INFO,
		SeverityText:         "INFO",
	}
	if at, err := time.Parse(time.RFC3339, call.At); err == nil {
		record.TimeUnixNano = unixNanos(at)
	}

	if call.IsStopped() || call.Verdict == outcome.Recorded {
		record.SeverityNumber = logs.SeverityNumber_SEVERITY_NUMBER_WARN
		record.SeverityText = "WARN"
	}
	record.Body = stringValue(fmt.Sprintf("%s: %s %s",
		cmp.Or(string(call.Verdict), "event"), call.AgentID, describe.Command(call, format.ValueBytesMax)))

	var attrs attributes
	attrs.add("gen_ai.operation.name", "execute_tool")
	attrs.add("gen_ai.tool.name", call.Tool)
	attrs.add("gen_ai.agent.id", call.AgentID)
	attrs.add("gen_ai.agent.name", call.Agent)
	attrs.add("user.name", call.Person)
	attrs.add("host.name", call.Host)
	attrs.add("process.working_directory", call.Dir)
	if call.Result == "failed" {
		attrs.add("error.type", "_OTHER")
	}

	attrs.add("bizra.call.id", call.ID)
	attrs.add("bizra.claimed", call.Claimed)
	attrs.add("bizra.verdict", string(call.Verdict))
	attrs.add("bizra.rule", call.Rule)
	attrs.add("bizra.claimed_rule", call.ClaimedRule)
	attrs.add("bizra.message", call.Message)
	attrs.add("bizra.approver", call.Approver)
	attrs.add("bizra.approved_by", call.ApprovedBy)
	attrs.add("bizra.also_approved_by", strings.Join(outcome.Signers(call.AlsoApprovedBy), ","))
	attrs.add("bizra.request", call.Request)
	attrs.add("bizra.request_state", string(call.RequestState))
	attrs.add("bizra.policy", call.Policy)
	attrs.add("bizra.result", resultOf(call))
	attrs.add("bizra.project", call.Project)
	attrs.add("bizra.command", call.Command)
	attrs.add("bizra.arguments", call.Arguments)
	attrs.add("bizra.arguments_state", call.ArgumentsState)
	attrs.add("bizra.conversation", call.Conversation)
	attrs.add("bizra.subagent", call.Subagent)
	attrs.add("bizra.session", call.Session)
	attrs.add("bizra.digest", call.Digest)
	attrs.add("bizra.generation", call.Generation)

	effects, labels := describeEffects(call)
	attrs.addList("bizra.effects", effects)
	attrs.addList("bizra.labels", labels)
	attrs.addList("bizra.other_rules", call.OtherRules)
	attrs.addList("bizra.audit_rules", call.AuditRules)
	if call.Retries != 0 {
		attrs.set("bizra.retries", intValue(call.Retries))
	}
	if call.Targets.Rated() {
		attrs.set("bizra.targets.signal", intValue(call.Targets.Signal))
		attrs.set("bizra.targets.noise", intValue(call.Targets.Noise))
	}

	if call.Entry != nil {
		attrs.set("bizra.entry", intValue(*call.Entry))
	}
	attrs.addNumbers("bizra.entries", call.Entries)
	if call.PolicyVersion != 0 {
		attrs.set("bizra.policy_version", intValue(call.PolicyVersion))
	}
	if call.TookMillis != 0 {
		attrs.set("bizra.took_ms", intValue(call.TookMillis))
	}
	attrs.add("log.record.uid", uidOf(call, region))
	record.Attributes = attrs
	return record
}

func describeEffects(call *wire.Call) (effects, labels []string) {
	for _, one := range call.Effects {
		effects = append(effects, one.String())
		labels = append(labels, one.Labels.Names()...)
	}
	return effects, labels
}

// resultOf returns the result of a call. It is "unknown" until a call that may have run reports one.
func resultOf(call *wire.Call) string {
	if describe.ResultOf(call) == describe.NotReported {
		return wire.ResultUnknown
	}
	return call.Result
}

func unixNanos(at time.Time) uint64 { return uint64(max(at.UnixNano(), 0)) }

// uidOf returns an id for the present state of a call. It is the same each time this state is sent.
func uidOf(c *wire.Call, region string) string {
	state := *c
	state.Number = 0               // it may change when the index is rebuilt
	text, _ := json.Marshal(state) // the call was read from JSON
	sum := sha256.Sum256(append([]byte(region+"\n"), text...))
	return hex.EncodeToString(sum[:16])
}

func stringValue(s string) *common.AnyValue {
	return &common.AnyValue{Value: &common.AnyValue_StringValue{StringValue: s}}
}

func intValue(n int64) *common.AnyValue {
	return &common.AnyValue{Value: &common.AnyValue_IntValue{IntValue: n}}
}

type attributes []*common.KeyValue

func (a *attributes) set(name string, value *common.AnyValue) {
	*a = append(*a, &common.KeyValue{Key: name, Value: value})
}

// add adds an attribute, unless the text is empty.
func (a *attributes) add(name, value string) {
	if value != "" {
		a.set(name, stringValue(value))
	}
}

// addNumbers adds an attribute with a list of numbers, unless the list is empty.
func (a *attributes) addNumbers(name string, values []int64) {
	list := &common.ArrayValue{}
	for _, v := range values {
		list.Values = append(list.Values, intValue(v))
	}
	if len(values) > 0 {
		a.set(name, &common.AnyValue{Value: &common.AnyValue_ArrayValue{ArrayValue: list}})
	}
}

// addList adds an attribute with a list, unless the list is empty.
func (a *attributes) addList(name string, values []string) {
	list := &common.ArrayValue{}
	for _, v := range values {
		list.Values = append(list.Values, stringValue(v))
	}
	if len(values) > 0 {
		a.set(name, &common.AnyValue{Value: &common.AnyValue_ArrayValue{ArrayValue: list}})
	}
}
