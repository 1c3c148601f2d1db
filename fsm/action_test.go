package fsm_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/pattern"
)

// actionData is valid payload.data of an action.
type actionData struct {
	action   string
	required map[string]any // with region, unless the action continues a session
	optional map[string]any
}

// validData has at least one row for each action.
func validData() []actionData {
	type fields = map[string]any
	hash := strings.Repeat("0", 64)
	reason := fields{"reason": "r"}
	effects := []any{fields{"does": "read", "what": "files", "where": "project"}}
	cosigners := fields{
		"cosigners": fields{
			"at":         fsmrig.Start,
			"signatures": []any{fields{"operator": fsmrig.HexKey("z"), "signature": hash + hash}},
		},
	}

	child, _ := entry.RegisterChildData("a", "c", fsmtest.NewChild("c", 1).Document)
	doc := fsmtest.New(1, 3).Document
	access := func(name string, optional fields) actionData {
		return actionData{name, accessData(doc, name, "node", grant.ReadReplica), optional}
	}

	return []actionData{
		access("access.grant", cosigners),
		access("access.invite", fields{"owner": "o", "max": 2, "reusable": false, "valid_ms": 1, "hold_ms": 1}),
		access("access.join", fields{"label": "l", "addresses": []any{"/ip4/127.0.0.1/tcp/4001"}}),
		access("access.register", nil),
		access("access.release", nil),
		access("access.renew", nil),
		access("access.revoke", cosigners),
		access("access.revoke", reason),
		{"agent.register", fsmrig.RegisterData("z", fsmrig.HexKey("z"), "o"), fields{"approver": true, "teams": []any{"t"}}},
		{"agent.register", fsmrig.RegisterData("z", fsmrig.HexKey("z"), "o"), cosigners},
		{"region.limitkey", fields{"region": "a", "key": fsmrig.RefundRequestData(1), "previous": hash}, nil},
		{"agent.reset", fields{"region": "a", "agent_id": "alice"}, reason},
		{"agent.revoke", fields{"region": "a", "agent_id": "alice"}, reason},
		{"agent.teams", fields{"region": "a", "agent_id": "alice", "teams": []any{"t"}}, fields{"key": hash}},
		{"approval.end", fields{"region": "a", "agent_id": "alice", "call": hash}, nil},
		{
			"approval.grant",
			fields{
				"region":   "a",
				"agent_id": "alice",
				"call":     hash,
				"effects":  effects,
				"until":    fsmrig.Start + 1000,
				"once":     true,
			},
			nil,
		},
		{
			"child.adopt",
			fields{"region": "a", "child": "c", "adoption": fields{"document": fields{"version": 2}}},
			nil,
		},
		{
			"child.anchor",
			fields{"region": "a", "child": "c", "certificate": "", "proof": []any{strings.Repeat("A", 43) + "="}},
			nil,
		},
		{"child.register", fields{"region": "a", "child": "c", "document": child["document"]}, nil},
		{"child.remove", fields{"region": "a", "child": "c"}, nil},
		{
			"child.report",
			fields{"region": "a", "child": "c", "patterns": []any{fields{"name": "n", "statement": "s"}}},
			nil,
		},
		{"federation.adopt", fields{"region": "a", "version": 2, "digest": hash}, cosigners},
		{
			"federation.adopt",
			fields{"region": "a", "version": 2, "digest": hash},
			fields{"removes": []any{fields{"operator": hash, "grants": "keep", "successor": fsmrig.HexKey("z"), "as_of": 1}}},
		},
		{"federation.approve", fields{"region": "a", "version": 2, "digest": hash}, cosigners},
		{"market.buy", fields{"region": "a", "license": 1, "limit_micro": 1, "price_micro": 1}, fields{"quantity": 1}},
		{"market.issue", fields{"region": "a", "resource": "cpu", "quantity": 1, "price_micro": 1}, nil},
		{"market.pay", fields{"region": "a", "to": "o", "amount_micro": 1}, nil},
		{"market.reassess", fields{"region": "a", "license": 1, "price_micro": 1}, nil},
		{"market.release", fields{"region": "a", "license": 1}, nil},
		{"memory.forget", fields{"region": "a", "memory": hash}, nil},
		{
			"memory.store", fsmrig.MemoryData("person", "x"),
			fields{"replaces": hash, "sources": []any{hash}, "until": fsmrig.Start + 1000, "approval": hash},
		},
		{
			"pattern.elevate",
			fields{
				"region":       "a",
				"name":         "n",
				"statement":    "s",
				"belief":       0.5,
				"entropy":      0.5,
				"potential":    0.25,
				"observations": 1,
			},
			fields{"session": "s"},
		},
		{"pattern.report", fields{"region": "a", "conversation": hash[:16], "text": fsmrig.MemoryData("person", "x")["text"]}, nil},
		{"region.recover", fields{"region": "a", "survivor": fsmrig.HexKey("a-1"), "entries": 1, "root": hash}, cosigners},
		{
			"region.recover",
			fields{"region": "a", "survivor": fsmrig.HexKey("a-1"), "entries": 1, "root": hash, "version": 2, "digest": hash},
			nil,
		},
		{"region.reopen", fields{"region": "a", "generation": "0"}, nil},
		{
			"region.confirm",
			fields{"region": "a", "document": hash, "origin": "b", "replaces": "", "checkpoint": "7:" + hash},
			cosigners,
		},
		{
			"region.rules",
			fields{
				"region":   "a",
				"document": hash,
				"previous": "",
				"layer":    fields{"labels": fields{}, "rules": []any{}, "version": 1},
			},
			cosigners,
		},
		{"region.voter", fields{"region": "a", "op": "remove", "node": fsmrig.HexKey("a-1")}, cosigners},
		{
			"region.voter",
			fields{"region": "a", "op": "replace", "node": fsmrig.HexKey("n1"), "name": "n1", "replaces": fsmrig.HexKey("a-1")},
			fields{"addresses": []any{"/ip4/127.0.0.1/tcp/4001"}},
		},
		{"session.branch", fields{"session": "s", "name": "n"}, reason},
		{"session.merge", fields{"session": "s", "heads": []any{hash, strings.Repeat("1", 64)}}, reason},
		{"session.open", fields{"region": "a", "session": "s"}, fields{"agents": []any{"b"}, "reason": "r", "tier": "nano"}},
		{"session.rollback", fields{"session": "s", "ancestor": hash, "reason": "r"}, nil},
		{"session.transition", fields{"session": "s", "tool": "t"}, fields{"to": "computing"}},
		{"session.transition", fields{"session": "s", "to": "active"}, fields{
			"type":        "standard",
			"reason":      "r",
			"previous":    "done",
			"directories": fields{"dir": "/"},
			"input":       fields{},
			"meta":        fields{"k": 1},
			"effects":     effects,
			"approval":    "prompt",
			"observation": 0.5,
			"tier":        "nano",
			"resource":    fields{"type": "cpu", "quantity": 1},
		}},
		{"attachment.erase", fields{"region": "a", "agent_id": "alice"}, reason},
		{"attachment.erase", fields{"region": "a", "session": "s"}, reason},
		{"attachment.erase", fields{"region": "a", "attachments": []any{hash}}, reason},
	}
}

// TestActionData_IsValidatedForEveryAction tries each field of each action missing, with another type and too long. A
// proof with wrong data is rejected with SCHEMA and gets no entry.
func TestActionData_IsValidatedForEveryAction(t *testing.T) {
	rows := validData()
	for _, action := range knownActions() {
		if !slices.ContainsFunc(rows, func(d actionData) bool { return d.action == action }) {
			t.Errorf("action %s has no row in validData: add one", action)
		}
	}
	for _, row := range rows {
		t.Run(row.action, row.tryVariants)
	}
}

func (d actionData) tryVariants(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Market))
	signer := r.RegisterAgent("alice")
	if action.NeedsOperator(d.action) {
		signer = r.Operator().Sender
	}

	try := func(what string, data map[string]any, stateHash string, malformed bool) {
		t.Helper()
		size := r.Size()
		rec := r.Submit(signer.Sign(d.action, data, stateHash))[0]
		// A missing federation document has the same code, but is noticed only if the data is valid.
		refused := rec.Code == pci.RejectSchema && !strings.Contains(rec.Reason, "was not sent with the proof")
		if refused != malformed || malformed && (r.Size() != size || rec.HasEntry) {
			t.Errorf("with %s: %v %q, has an entry: %t; want SCHEMA and no entry: %t",
				what, rec.Code, rec.Reason, rec.HasEntry, malformed)
		}
	}

	full := maps.Clone(d.required)
	maps.Copy(full, d.optional)
	changed := func(name string, v any) map[string]any {
		data := maps.Clone(full)
		data[name] = v
		if v == nil {
			delete(data, name)
		}
		return data
	}

	stateHash := strings.Repeat("0", 64)
	if _, hasRegion := full["region"]; hasRegion {
		try("a state_hash", full, stateHash, d.action != action.SessionOpen) // session.open is rejected later, with an entry
		stateHash = ""
		try("another region", changed("region", "b"), stateHash, true)
	}

	try("all fields", full, stateHash, false) // otherwise each denial could have another cause
	try("an unknown field", changed("surprise", 1), stateHash, true)
	for name, value := range full {
		_, required := d.required[name]
		try("no "+name, changed(name, nil), stateHash, required)
		if name == "input" { // it may be any value
			continue
		}

		var otherType any = true
		if _, isBool := value.(bool); isBool {
			otherType = 1
		}

		try("another type of "+name, changed(name, otherType), stateHash, true)
		length := 2000
		if name == "statement" {
			length = pattern.StatementBytesMax + 1
		}
		if name == "certificate" {
			length = 8<<10 + 1
		}
		try("a long "+name, changed(name, strings.Repeat("x", length)), stateHash, true)
	}
}

// knownActions returns the names of all actions, sorted.
func knownActions() (names []string) {
	for _, info := range action.All() {
		names = append(names, info.Name)
	}
	slices.Sort(names)
	return names
}

// TestActionData_RejectsInvalidStepValues tries fields that have the right type and a wrong value.
func TestActionData_RejectsInvalidStepValues(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a, head := r.RegisterAgent("alice"), strings.Repeat("0", 64)
	for action, d := range map[string]map[string]any{
		"session.merge":      {"session": "s", "heads": []any{head}},
		"session.transition": {"session": "s", "to": "init"},
	} {
		if rec := r.Submit(a.Sign(action, d, head))[0]; rec.Code != pci.RejectSchema {
			t.Errorf("%s with data %v got %v, want REJECT_SCHEMA", action, d, rec.Code)
		}
	}

	for _, meta := range []map[string]any{
		{"description": 1},
		{"description": strings.Repeat("x", 4097)},
		{"rationale": []any{}},
	} {
		if rec := r.Submit(a.Sign("session.transition", fsmtest.Transition("s", "active", "meta", meta), head))[0]; rec.Code != pci.RejectSchema || rec.HasEntry {
			t.Errorf("meta %v: %v", meta, rec.Code)
		}
	}

	for _, more := range [][]any{{"previous", "maybe"}, {"previous", "failed"}, {"tier", "giga"}, {"via", []any{"active"}}} {
		r.SubmitExpect(pci.RejectSchema, a.Sign("session.transition", fsmtest.Transition("s", "validated", more...), head))
	}

	if rec := r.Submit(a.Sign("session.transition", fsmtest.Transition("s", "active", "resource", map[string]any{"type": "cpu"}), head))[0]; rec.Code != pci.RejectSchema || rec.HasEntry {
		t.Errorf("a resource without a quantity: %v", rec.Code)
	}
}
