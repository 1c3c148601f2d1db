package api_test

import (
	"encoding/json"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestOpenAPI_SessionPayloadsMatchDecoder changes valid payloads in one place at a time, and expects the same verdict
// from openapi.json and from the state machine's SCHEMA gate. It tries each limit of a schema and one step beyond. To
// find what only the decoder knows, it tries every word of the decoder's source as a field and as a choice.
func TestOpenAPI_SessionPayloadsMatchDecoder(t *testing.T) {
	check.E2E(t)

	var api description
	if err := json.Unmarshal([]byte(wire.OpenAPI), &api); err != nil {
		t.Fatal(err)
	}
	region := testregion.New(t, fed, "a")
	p := &prober{
		t:        t,
		schemas:  api.Components.Schemas,
		payloads: resolveSchema(object{"$ref": "#/components/schemas/Payload", "$defs": api.Components.Schemas}),
		region:   region,
		sender:   fed.Agent("stranger", region.Now),
		words:    decoderWords(t),
	}

	for _, info := range action.All() {
		if !action.SessionFamily.Has(info.Name) {
			continue
		}

		p.action = info.Name
		verb := strings.TrimPrefix(info.Name, "session.")
		schema, isDescribed := p.schemas["Session"+strings.ToUpper(verb[:1])+verb[1:]+"Data"].(object)
		if !isDescribed {
			t.Fatalf("openapi.json has no schema for the data of %s", info.Name)
		}
		p.probe("data", schema, smallestData(info.Name), func(data any) any { return data })
	}

	if p.validCount < 200 || p.invalidCount < 2000 {
		t.Errorf("only %d valid and %d invalid payloads were tried", p.validCount, p.invalidCount)
	}
}

var (
	someHash   = strings.Repeat("a", 64)
	someDigest = object{"sha256": someHash, "length": 1, "entropy": 0}
)

// smallestData returns valid data, to which any other field of the action can be added.
func smallestData(name string) object {
	return map[string]object{
		action.SessionOpen:     {"session": "s", "region": "a"},
		action.SessionBranch:   {"session": "s", "name": "n"},
		action.SessionMerge:    {"session": "s", "heads": []any{someHash, strings.Repeat("b", 64)}},
		action.SessionRollback: {"session": "s", "ancestor": someHash, "reason": "r"},
		action.SessionTransition: {
			"session": "s", "to": "active", "tool": "t",
			"effects": []any{object{"does": "read", "what": "files", "where": "home", "origin": "outside"}},
		},
	}[name]
}

// fieldExamples has a value for each optional field, at any depth.
var fieldExamples = object{
	"agents": []any{"bob"}, "amounts": object{"amount": 1}, "approval": "prompt", "cleared": []any{"rule#01234567"},
	"cost": 1, "description": "d", "directories": object{"dir": "/"}, "input": object{"order": 7}, "labels": []any{"prod"},
	"lost": true, "meta": object{}, "observation": 0.5, "previous": "done", "rationale": "r", "reason": "r",
	"region": "a", "request": someDigest, "resource": object{"type": "gpu", "quantity": 1},
	"serial": object{"machine": "m", "series": "s", "number": 1}, "spent": object{},
	"targets": object{"signal": 1, "noise": 0}, "tier": "nano", "tokens": 1, "type": "standard", "whole": true,
	"conversation": strings.Repeat("0f", 16), "key": someDigest,
}

// decoderWords returns the strings in the source of the decoder that could name a field or a choice.
func decoderWords(t *testing.T) []string {
	literal := regexp.MustCompile(`"([a-z][a-z_0-9]*)"`)
	words := map[string]bool{}
	for _, pattern := range []string{
		"fsm/action*", "fsm/gate*", "fsm/toolcall/*", "protocol/entry/data*",
		"governance/budget/*", "governance/effect/*", "governance/market/resource*", "governance/session/*",
	} {
		files, _ := filepath.Glob("../../" + pattern + ".go") // the patterns are valid
		files = slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") })
		if len(files) == 0 {
			t.Fatalf("%s has moved: name the new place of the decoder here", pattern)
		}

		for _, name := range files {
			source, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			for _, match := range literal.FindAllSubmatch(source, -1) {
				words[string(match[1])] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(words))
}

// prober compares the two verdicts for the payloads of one action.
type prober struct {
	t        *testing.T
	schemas  object
	payloads *jsonschema.Resolved
	region   *testregion.Region
	sender   *fsmtest.Sender // not registered, so that no proof changes the state
	words    []string

	action                   string
	validCount, invalidCount int
}

// inData returns the whole data, with another value in the place that is being probed.
type inData func(value any) any

// probe tries variants of a valid value, and of all values inside it.
func (p *prober) probe(at string, schema object, valid any, place inData) {
	if name, isRef := schema["$ref"].(string); isRef {
		schema = p.schemas[path.Base(name)].(object)
	}
	if variants, isTextOrDigest := schema["oneOf"].([]any); isTextOrDigest {
		p.probe(at, variants[0].(object), valid, place)
		p.probe(at, variants[1].(object), someDigest, place)
		return
	}

	if fault := p.compare(at, place(valid)); fault != "" {
		p.t.Fatalf("%s: the example for %s is not valid: %s", p.action, at, fault)
	}
	for _, value := range p.variants(at, schema) {
		p.compare(at, place(value))
	}

	if items, isList := schema["items"].(object); isList {
		rest := valid.([]any)[1:]
		p.probe(at+"[]", items, valid.([]any)[0], func(item any) any { return place(append([]any{item}, rest...)) })
	}
	if fields, hasFields := schema["properties"].(object); hasFields {
		p.probeFields(at, fields, valid.(object), place)
	}
}

// variants returns values of other types, those around the limits of a schema, and all candidates for its choices.
func (p *prober) variants(at string, schema object) (values []any) {
	if at != "data" { // an envelope whose data is no object cannot be signed
		values = append(values, nil, true, 0.25)
	}

	if length, isLimited := schema["maxLength"].(float64); isLimited {
		values = append(values, strings.Repeat("x", int(length)), strings.Repeat("x", int(length)+1))
	}
	if low, isLimited := schema["minimum"].(float64); isLimited {
		values = append(values, int64(low), int64(low)-1)
	}
	if high, isLimited := schema["maximum"].(float64); isLimited {
		values = append(values, int64(high), int64(high)+1)
	}
	if schema["pattern"] != nil {
		values = append(values, "no/match")
	}

	if choices, isChoice := schema["enum"].([]any); isChoice {
		values = append(values, choices...)
		for _, word := range p.words {
			values = append(values, word)
		}
	}
	return values
}

func (p *prober) probeFields(at string, fields, valid object, place inData) {
	with := func(name string, value any) any {
		changed := maps.Clone(valid)
		changed[name] = value
		return place(changed)
	}

	for name, schema := range fields {
		example, isGiven := valid[name]
		if isGiven {
			without := maps.Clone(valid)
			delete(without, name)
			p.compare(at+" without "+name, place(without))
		} else if example, isGiven = fieldExamples[name]; !isGiven {
			p.t.Fatalf("fieldExamples has no value for %s.%s", at, name)
		}
		p.probe(at+"."+name, schema.(object), example, func(value any) any { return with(name, value) })
	}

	// Both would refuse a field of the wrong type, so only the wording shows that the decoder knows a field.
	const nonsense = "zzzzz"
	unknown := p.compare(at, with(nonsense, nil))
	for _, word := range p.words {
		if fields[word] != nil {
			continue
		}

		p.invalidCount++
		if fault := p.decode(with(word, nil)); fault != strings.ReplaceAll(unknown, nonsense, word) {
			p.t.Errorf("%s: the decoder knows %s.%s, but openapi.json does not: add it to payloads_test.go",
				p.action, at, word)
		}
	}
}

// compare fails the test if only one side accepts the data. It returns the decoder's fault, or "".
func (p *prober) compare(at string, data any) string {
	text, err := json.Marshal(object{"action": p.action, "data": data, "policy_hash": "", "state_hash": someHash})
	if err != nil {
		p.t.Fatal(err)
	}
	var payload any
	if err := json.Unmarshal(text, &payload); err != nil {
		p.t.Fatal(err)
	}

	fault := p.decode(data)
	if fault == "" {
		p.validCount++
	} else {
		p.invalidCount++
	}

	if err := p.payloads.Validate(payload); (err == nil) != (fault == "") {
		p.t.Errorf("%s: %.300s\nthe decoder's fault: %q\nthe schema's fault: %.300v", at, text, fault, err)
	}
	return fault
}

// decode returns why the SCHEMA gate refuses the data, or "".
func (p *prober) decode(data any) string {
	proof := p.sender.Sign(p.action, data.(object), someHash)
	receipt := p.region.Apply(fsm.EncodeProofs(p.region.Now, [][]byte{proof.Canonical()})).Receipts[0]
	if receipt.Code != pci.RejectSchema {
		return ""
	}
	return receipt.Reason
}
