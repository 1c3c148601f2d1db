package otlp

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

func TestRecordOf(t *testing.T) {
	entry := int64(48285)
	c := &wire.Call{
		ID:       "m3xk7q2a",
		Number:   7,
		At:       "2026-12-01T12:00:00Z",
		Entry:    &entry,
		Digest:   "9d61",
		AgentID:  "ada-workstation.claude-code",
		Agent:    "claude-code",
		Person:   "ada@workstation",
		Host:     "workstation",
		Session:  "s1",
		Dir:      "/home/ada/shop",
		Project:  "shop",
		Tool:     "Bash",
		Command:  "psql orders",
		Rule:     "production",
		Approver: "boss",
		Verdict:  outcome.Allowed,
		Effects: []effect.Effect{
			{Does: "delete", What: "data", Where: "remote", Labels: "production"},
			{Does: "run", What: "code", Where: "project"},
		},
		Result:     "failed",
		TookMillis: 12,
	}

	r := recordOf(c, "oslo", noon)
	got := attributesOf(r.Attributes)
	uid := got["log.record.uid"]
	delete(got, "log.record.uid")
	want := map[string]string{
		"gen_ai.operation.name": "execute_tool", "gen_ai.tool.name": "Bash",
		"gen_ai.agent.id": "ada-workstation.claude-code", "gen_ai.agent.name": "claude-code",
		"user.name": "ada@workstation", "host.name": "workstation", "process.working_directory": "/home/ada/shop",
		"error.type": "_OTHER", "bizra.call.id": "m3xk7q2a", "bizra.verdict": "allowed",
		"bizra.rule": "production", "bizra.approver": "boss", "bizra.result": "failed", "bizra.project": "shop",
		"bizra.command": "psql orders", "bizra.session": "s1",
		"bizra.digest": "9d61", "bizra.entry": "48285", "bizra.took_ms": "12",
		"bizra.effects": "delete data in production;run project code;", "bizra.labels": "production;",
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the attributes are\n%v\nwant\n%v", got, want)
	}
	if r.Body.GetStringValue() != "allowed: ada-workstation.claude-code psql orders" || r.SeverityText != "INFO" || r.TimeUnixNano != uint64(noon.UnixNano()) {
		t.Errorf("the record is %v", r)
	}

	uidLater := func(change func(*wire.Call)) string {
		later := *c
		change(&later)
		return attributesOf(recordOf(&later, "oslo", noon.Add(time.Hour)).Attributes)["log.record.uid"]
	}
	if again := uidLater(func(c *wire.Call) { c.Number++ }); again != uid {
		t.Errorf("the same state of a call has the ids %s and %s", uid, again)
	}
	if changed := uidLater(func(c *wire.Call) { c.Result = "done" }); changed == uid {
		t.Error("two states of a call have the same id")
	}
	if stopped := recordOf(&wire.Call{Verdict: outcome.Denied}, "", noon); stopped.SeverityText != "WARN" {
		t.Errorf("a stopped call has the severity %s, want WARN", stopped.SeverityText)
	}
}
