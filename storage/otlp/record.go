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

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/activity"
)

const eventName = "bizra.tool_call"

// request returns a request with the records of calls.
func (e *Exporter) request(calls []activity.Unsent) *collector.ExportLogsServiceRequest {
	records := make([]*logs.LogRecord, len(calls))
	now := time.Now()
	for i := range calls {
		c := calls[i].Call
		if e.cfg.Receiver.WithoutCommands {
			c.Command = ""
			c.Part = ""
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
func recordOf(c *wire.Call, region string, now time.Time) *logs.LogRecord {
	r := &logs.LogRecord{
		EventName:            eventName,
		ObservedTimeUnixNano: nanos(now),
		SeverityNumber:       logs.SeverityNumber_SEVERITY_NUMBER_INFO,
		SeverityText:         "INFO",
	}
	if at, err := time.Parse(time.RFC3339, c.At); err == nil {
		r.TimeUnixNano = nanos(at)
	}
	switch c.Decision {
	case wire.CallDenied, wire.CallWaiting, wire.CallObserved: // a rule matched, or a check failed
		r.SeverityNumber = logs.SeverityNumber_SEVERITY_NUMBER_WARN
		r.SeverityText = "WARN"
	}
	r.Body = text(strings.TrimSpace(fmt.Sprintf("%s: %s %s",
		c.Decision, cmp.Or(c.Agent, c.AgentID), cmp.Or(c.Command, c.Tool))))

	var a attributes
	a.add("gen_ai.operation.name", "execute_tool")
	a.add("gen_ai.tool.name", c.Tool)
	a.add("gen_ai.agent.id", c.AgentID)
	a.add("gen_ai.agent.name", c.Agent)
	a.add("user.name", c.Person)
	a.add("host.name", c.Host)
	a.add("process.working_directory", c.Folder)
	if c.Result == "failed" {
		a.add("error.type", "_OTHER")
	}
	a.add("bizra.call.id", c.ID)
	a.add("bizra.recorded", c.Recorded)
	a.add("bizra.claimed", c.Claimed)
	a.add("bizra.decision", c.Decision)
	a.add("bizra.rule", c.Rule)
	a.add("bizra.message", c.Message)
	a.add("bizra.approver", c.Approver)
	a.add("bizra.result", c.Result)
	a.add("bizra.project", c.Project)
	a.add("bizra.command", c.Command)
	a.add("bizra.subagent", c.Subagent)
	a.add("bizra.session", c.Session)
	a.add("bizra.digest", c.Digest)
	a.add("bizra.generation", c.Generation)
	var effects, labels []string
	for _, e := range c.Effects {
		effects = append(effects, e.String())
		labels = append(labels, e.Labels.Names()...)
	}
	a.addList("bizra.effects", effects)
	a.addList("bizra.labels", labels)
	if c.Entry != nil {
		a.set("bizra.entry", number(*c.Entry))
	}
	if c.TookMillis != 0 {
		a.set("bizra.took_ms", number(c.TookMillis))
	}
	a.add("log.record.uid", uidOf(c, region))
	r.Attributes = a
	return r
}

func nanos(at time.Time) uint64 { return uint64(max(at.UnixNano(), 0)) }

// uidOf returns an id for the present state of a call. It is the same each time this state is sent.
func uidOf(c *wire.Call, region string) string {
	state := *c
	state.Number = 0               // it may change when the index is rebuilt
	text, _ := json.Marshal(state) // the call was read from JSON
	sum := sha256.Sum256(append([]byte(region+"\n"), text...))
	return hex.EncodeToString(sum[:16])
}

func text(s string) *common.AnyValue {
	return &common.AnyValue{Value: &common.AnyValue_StringValue{StringValue: s}}
}

func number(n int64) *common.AnyValue {
	return &common.AnyValue{Value: &common.AnyValue_IntValue{IntValue: n}}
}

type attributes []*common.KeyValue

func (a *attributes) set(name string, value *common.AnyValue) {
	*a = append(*a, &common.KeyValue{Key: name, Value: value})
}

// add adds an attribute, unless the text is empty.
func (a *attributes) add(name, value string) {
	if value != "" {
		a.set(name, text(value))
	}
}

// addList adds an attribute with a list, unless the list is empty.
func (a *attributes) addList(name string, values []string) {
	list := &common.ArrayValue{}
	for _, v := range values {
		list.Values = append(list.Values, text(v))
	}
	if len(values) > 0 {
		a.set(name, &common.AnyValue{Value: &common.AnyValue_ArrayValue{ArrayValue: list}})
	}
}
