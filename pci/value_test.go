package pci

import (
	"encoding/json"
	"testing"
)

func TestValue_Accessors(t *testing.T) {
	v := mustParse(t, `{"s":"a\n\u00e9\ud83d\ude00\\\"","n":1.50,"i":-7,"t":true,"f":false,"z":null,"a":[1,[2,"]"],{"k":"}"},""],"o":{"\"q\\":1}}`)
	if v.Kind() != ObjectKind || len(v.Fields()) != 8 {
		t.Fatalf("%v with %d fields", v.Kind(), len(v.Fields()))
	}

	get := func(name string) Value {
		m, ok := v.Get(name)
		if !ok {
			t.Fatalf("no field %s", name)
		}
		return m
	}
	if got := get("s").String(); got != "a\né😀\\\"" {
		t.Errorf("string %q", got)
	}
	if f, ok := get("n").Float64(); !ok || f != 1.5 || get("n").NumberText() != "1.50" {
		t.Errorf("number %v %v %q", f, ok, get("n").NumberText())
	}
	if _, ok := get("n").Int64(); ok {
		t.Error("1.50 passed as a whole number")
	}
	if i, ok := get("i").Int64(); !ok || i != -7 {
		t.Errorf("whole number %d %v", i, ok)
	}
	if !get("t").Bool() || get("f").Bool() || get("z").Bool() {
		t.Error("wrong boolean")
	}
	if k := get("z").Kind(); k != NullKind {
		t.Errorf("null is %v", k)
	}

	elems := get("a").Elems()
	if len(elems) != 4 || elems[1].Elems()[1].String() != "]" || elems[3].Kind() != StringKind {
		t.Errorf("elements %v", elems)
	}
	if m := get("o").Fields(); len(m) != 1 || m[0].Name != `"q\` {
		t.Errorf("fields %v", m)
	}
	if _, ok := get("o").Get(`"q\`); !ok {
		t.Error("a name with escapes is not found")
	}
	if _, ok := get("o").Get(`\"q\\`); ok {
		t.Error("a name is found by its escaped form")
	}
	if _, ok := v.Get("none"); ok {
		t.Error("a field is found that is not there")
	}
}

func TestValue_At(t *testing.T) {
	v := mustParse(t, `{"a":{"b":"c"}}`)
	if v.At() != v || v.At("a", "b").String() != "c" || v.At("a", "b", "c") != (Value{}) || v.At("x", "b") != (Value{}) {
		t.Errorf("got %v, %v, %v and %v; want the object, c, null and null",
			v.At(), v.At("a", "b"), v.At("a", "b", "c"), v.At("x", "b"))
	}
}

func TestValue_AccessorsOfWrongKind(t *testing.T) {
	for _, text := range []string{`null`, `true`, `1`, `"1"`, `[]`, `{}`} {
		v := mustParse(t, text)
		if v.Kind() != StringKind && v.String() != "" {
			t.Errorf("%s: String %q", text, v.String())
		}
		if v.Kind() != NumberKind {
			_, isFloat := v.Float64()
			_, isInt := v.Int64()
			if isFloat || isInt || v.NumberText() != "" {
				t.Errorf("%s passes for a number", text)
			}
		}

		if v.Elems() != nil || v.Fields() != nil {
			t.Errorf("%s has elements or fields", text)
		}
		if _, ok := v.Get("a"); ok {
			t.Errorf("%s has a field", text)
		}
	}

	var zero Value
	if zero.Kind() != NullKind || string(zero.AppendCanonical(nil)) != "null" || zero != mustParse(t, "null") {
		t.Error("the zero Value is not null")
	}
	if _, ok := mustParse(t, "9223372036854775808").Int64(); ok {
		t.Error("2^63 passed as an int64")
	}
}

func TestValue_WorksWithEncodingJSON(t *testing.T) {
	type box struct{ V Value }
	text, err := json.Marshal(box{mustParse(t, `{"b":1,"a":[true]}`)})
	if err != nil || string(text) != `{"V":{"a":[true],"b":1}}` {
		t.Errorf("Marshal returned %s, %v; want the canonical form", text, err)
	}

	var b box
	if err := json.Unmarshal([]byte(`{"V":{"b" : 1.0}}`), &b); err != nil || b.V != mustParse(t, `{"b":1.0}`) {
		t.Errorf(`Unmarshal returned %v, %v; want {"b":1.0}`, b, err)
	}
	if err := json.Unmarshal([]byte(`{"V":{"a":1,"a":2}}`), &b); CodeOf(err) != RejectSchema {
		t.Errorf("a duplicate passed through encoding/json: %v", err)
	}
}
