package api

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"net/http/httptest"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/invopop/jsonschema"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/manual"
)

// TestOpenAPI compares openapi.json with the routes and their types. After a change, run:
// go test ./node/api -run TestOpenAPI -rewrite
func TestOpenAPI(t *testing.T) {
	s, err := New(struct{ Backend }{}, Config{Registry: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}

	want, err := json.MarshalIndent(describe(t, s.sections()), "", " ")
	if err != nil {
		t.Fatal(err)
	}

	want = append(want, '\n')
	manual.CheckFile(t, "../../sdk/wire/openapi.json", string(want))
	if wire.OpenAPI != string(want) {
		wire.OpenAPI = string(want) // the old file was embedded, and TestDocsPage needs the new one
	}
}

// TestDocsPage checks that the page has every route, that its links lead somewhere, and that it may load nothing from
// elsewhere.
func TestDocsPage(t *testing.T) {
	s, err := New(struct{ Backend }{}, Config{Registry: prometheus.NewRegistry(), Open: true}) // it panics if the page asks for the region's state
	if err != nil {
		t.Fatal(err)
	}

	w := httptest.NewRecorder()
	s.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/docs", nil))
	page := w.Body.String()
	for _, section := range s.sections() {
		for _, rt := range section.routes {
			if want := "<code>" + rt.method + " " + strings.ReplaceAll(rt.path, "...}", "}") + "</code>"; !strings.Contains(page, want) {
				t.Errorf("/docs has no %s", want)
			}
		}
	}

	if policy := w.Header().Get("Content-Security-Policy"); !strings.HasPrefix(policy, "default-src 'none';") || strings.Contains(policy, "unsafe") {
		t.Errorf("/docs has the policy %q", policy)
	}

	links := regexp.MustCompile(`href="#([^"]*)"`).FindAllStringSubmatch(page, -1)
	if len(links) < 100 {
		t.Errorf("/docs has only %d links to its parts", len(links))
	}

	for _, link := range links {
		if n := strings.Count(page, ` id="`+link[1]+`"`); n != 1 {
			t.Errorf("the link to #%s has %d targets", link[1], n)
		}
	}
}

type object = map[string]any

const about = `Submit proofs to a region, read its audit log, and stream live events.

You can send requests to any node in the region. Every GET endpoint also supports HEAD. Unknown query parameters are rejected. Later versions may add fields to responses, so ignore any that you do not recognize.

Every response includes the header ` + "`X-Request-Id`" + `. Responses that read state also include ` + "`X-Bizra-Applied`" + `, the number of ledger entries that they reflect. Responses from a lagging index include ` + "`X-Bizra-Index-Behind` (entries) and `X-Bizra-Index-Age-Ms`" + `. Errors are problem documents (RFC 9457). After a 429 or 503, retry after the delay in ` + "`Retry-After`" + `.`

// describe writes the OpenAPI document of the routes.
func describe(t *testing.T, sections []section) object {
	d := describer{schemas: object{}, problems: object{}}
	d.reflector.AllowAdditionalProperties = true
	d.reflector.Anonymous = true
	named := map[string]reflect.Type{}
	d.reflector.Namer = func(t reflect.Type) string {
		if t.Name() == "" {
			return ""
		}

		name := cmp.Or(schemaNames[t.String()], strings.ToUpper(t.Name()[:1])+t.Name()[1:])
		if other, taken := named[name]; taken && other != t && t.Kind() == reflect.Struct {
			panic(fmt.Sprintf("%v and %v have the same schema name: add one to schemaNames", other, t))
		}
		if t.Kind() == reflect.Struct {
			named[name] = t
		}
		return name
	}

	d.reflector.Mapper = func(t reflect.Type) *jsonschema.Schema {
		if t == reflect.TypeFor[json.RawMessage]() {
			return &jsonschema.Schema{Type: "object"}
		}
		if t == reflect.TypeFor[payloadRef]() {
			return &jsonschema.Schema{Ref: "#/$defs/Payload"}
		}
		if t == reflect.TypeFor[effect.Labels]() {
			return &jsonschema.Schema{Type: "array", Items: &jsonschema.Schema{Type: "string"}}
		}
		if t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
			return &jsonschema.Schema{Type: "string"}
		}
		return nil
	}

	for _, dir := range []string{
		"../../sdk/wire", "../../protocol/outcome", "../../governance/effect", "../../governance/budget", "../../governance/fate",
		"../../governance/ntu",
	} {
		if err := d.reflector.AddGoComments("github.com/bizra/bizra/node/api", dir); err != nil {
			t.Fatal(err)
		}
	}

	var tags []object
	paths := object{}
	operations := map[string]object{}
	for _, section := range sections {
		tags = append(tags, object{"name": section.name})
		for _, rt := range section.routes {
			path := strings.ReplaceAll(rt.path, "...}", "}")
			operation := d.operation(&rt, section.name)
			paths[path] = object{strings.ToLower(rt.method): operation}
			operations[rt.method+" "+path] = operation
		}
	}
	nameOperations(t, operations)

	// The payloads share no type with the responses, because a response may get further fields and a payload may not.
	for name, schema := range payloadSchemas() {
		if d.schemas[name] != nil {
			t.Errorf("a Go type and a payload have the same name %s", name)
		}
		d.schemas[name] = schema
	}

	return object{
		"openapi": "3.1.0",
		"info": object{
			"title":       "bizra HTTP API",
			"version":     "1",
			"description": about,
			"license":     object{"name": "Apache 2.0", "identifier": "Apache-2.0"},
		},
		"tags":  tags,
		"paths": paths,
		"components": object{"schemas": d.schemas, "responses": d.problems, "securitySchemes": object{
			"token": object{
				"type":        "http",
				"scheme":      "bearer",
				"description": "A token from `bizra access token --role ROLE --name NAME`.",
			},
		}},
	}
}

// schemaNames has the types whose names are too general without their packages.
var schemaNames = map[string]string{
	"ntu.State":        "NTU",
	"budget.Remaining": "BudgetLeft",
	"outcome.Amount":   "ArgumentAmount",
}

type describer struct {
	reflector jsonschema.Reflector
	schemas   object // by name
	problems  object // by status
}

func (d *describer) operation(rt *route, tag string) object {
	op := object{"tags": []string{tag}, "summary": rt.summary, "description": "Role: " + describeRole(rt) + ".", "responses": d.responses(rt)}
	var params []object
	for _, p := range rt.params {
		params = append(params, object{
			"name":        p.name,
			"in":          p.in,
			"description": p.description,
			"required":    p.in == inPath,
			"schema":      p.schema(),
		})
	}

	if params != nil {
		op["parameters"] = params
	}
	if rt.requestTypes != nil {
		op["requestBody"] = object{"required": true, "content": d.content(rt.requestTypes)}
	}
	if rt.role > auth.Anonymous {
		op["security"] = []object{{}, {"token": []string{}}}
	}
	return op
}

// schema returns the JSON schema of the values that [param.validate] accepts.
func (p *param) schema() object {
	s := object{"type": "string"}
	switch {
	case p.high != 0:
		s = object{"type": "integer", "minimum": p.low, "maximum": p.high}
	case p.durationMax != 0:
		s["pattern"] = `^([0-9]|[12][0-9]|30)s$`
	case p.isTime:
		s["format"] = "date-time"
	case p.isList:
		one := "(" + strings.Join(p.choices, "|") + ")"
		s["pattern"] = "^" + one + "(," + one + ")*$"
	case p.choices != nil:
		s["enum"] = p.choices
	case p.pattern != nil:
		s["pattern"] = p.pattern.String()
	default:
		s["maxLength"] = pathIDBytesMax
	}

	if p.defaultValue != "" {
		s["default"] = p.defaultValue
		if n, err := strconv.Atoi(p.defaultValue); err == nil {
			s["default"] = n
		}
	}

	return s
}

func (d *describer) responses(rt *route) object {
	problem := d.content(map[string]any{wire.MediaProblem: wire.Problem{}})
	all := object{}
	always := []int{
		http.StatusBadRequest, http.StatusTooManyRequests, http.StatusInternalServerError,
		http.StatusServiceUnavailable,
	}
	if rt.role > auth.Anonymous || rt.returnsReceipt {
		always = append(always, http.StatusUnauthorized, http.StatusForbidden)
	}

	for _, status := range slices.Concat(rt.errors, always) {
		code := strconv.Itoa(status)
		all[code] = object{"$ref": "#/components/responses/" + code}
		d.problems[code] = object{"description": http.StatusText(status), "content": problem}
	}

	if rt.returnsReceipt {
		for _, code := range pci.Codes() {
			content := d.content(inJSON(outcome.Receipt{}))
			maps.Copy(content, problem)
			all[strconv.Itoa(code.HTTPStatus())] = object{
				"description": http.StatusText(code.HTTPStatus()),
				"content":     content,
			}
		}
	}

	all["200"] = object{"description": http.StatusText(http.StatusOK), "content": d.content(rt.responseTypes)}
	return all
}

func (d *describer) content(types map[string]any) object {
	c := object{}
	for media, v := range types {
		media, _, _ = mime.ParseMediaType(media)
		c[media] = object{}
		if _, binary := v.([]byte); !binary {
			c[media] = object{"schema": d.schema(v)}
		}
	}
	return c
}

// schema returns the schema of a value's type, and stores those of the types in it. For a stream, it describes one line
// or event.
func (d *describer) schema(v any) any {
	var list []any
	switch v := v.(type) {
	case form:
		return d.schema(forms[v])
	case oneOf:
		for _, one := range v {
			list = append(list, d.schema(one))
		}
		return object{"anyOf": list}
	case eventTypes:
		for _, kind := range slices.Sorted(maps.Keys(v)) {
			list = append(list, object{"type": "object", "required": []string{"event", "data"}, "properties": object{
				"event": object{"const": kind}, "id": object{"type": "string"},
				"data": object{
					"type":             "string",
					"contentMediaType": wire.MediaJSON,
					"contentSchema":    d.schema(v[kind]),
				},
			}})
		}
		return object{"anyOf": list}
	}

	text, err := json.Marshal(d.reflector.Reflect(v))
	if err != nil {
		panic(err)
	}

	text = bytes.ReplaceAll(text, []byte("#/$defs/"), []byte("#/components/schemas/"))
	var s object
	if err := json.Unmarshal(text, &s); err != nil {
		panic(err)
	}

	defs, _ := s["$defs"].(object)
	for name, def := range defs {
		d.schemas[name] = adaptFieldComments(def.(object))
		for goName, shown := range schemaNames {
			if text, ok := d.schemas[name].(object)["description"].(string); ok && shown == name {
				d.schemas[name].(object)["description"] = strings.Replace(text, path.Ext(goName)[1:], name, 1)
			}
		}
	}

	delete(s, "$defs")
	delete(s, "$schema")
	return s
}

var (
	goLink  = regexp.MustCompile(`\[([A-Za-z.]+)\]`)
	goField = regexp.MustCompile(`^[A-Z]\w+ (is|are|says|lists|links|holds|counts|reports|selects|contains|explains|identifies) `)
)

// adaptFieldComments adapts Go comments about struct fields to the fields of a JSON object.
func adaptFieldComments(schema object) object {
	required, _ := schema["required"].([]any)
	fields, _ := schema["properties"].(object)
	for name, field := range fields {
		absent := "missing"
		if slices.Contains(required, any(name)) {
			absent = "null"
		}

		field, _ := field.(object)
		if nullable, ok := field["oneOf"].([]any); ok {
			field = nullable[0].(object)
			field["type"] = []any{field["type"], "null"}
			fields[name] = field
		}

		if text, ok := field["description"].(string); ok {
			text = strings.NewReplacer("nil", absent, `""`, absent, "\n", " ").Replace(text)
			text = goField.ReplaceAllString(text, "`"+name+"` $1 ")
			field["description"] = goLink.ReplaceAllString(text, "$1")
		}
	}

	return schema
}
