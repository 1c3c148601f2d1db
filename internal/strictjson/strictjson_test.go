package strictjson

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestObject(t *testing.T) {
	for _, c := range []struct{ data, fields, err string }{
		{` { "a" : [1, 2] , "A":":" } `, `map[A:":" a:[1, 2]]`, "<nil>"},
		{`{"a":"\ud800","b":{"c":1,"c":2}}`, `map[a:"\ud800" b:{"c":1,"c":2}]`, "<nil>"},
		{`{"a":1,"\u0061":2,"b":3}`, `map[a:1 b:3]`, `duplicate field "a"`},
		{`{"a":1,"b":"\x"}`, `map[a:1]`, "invalid JSON"},
		{`{"a":1,"b":"cut`, `map[a:1]`, "invalid JSON"},
		{`{"a":1}{}`, `map[a:1]`, "unexpected data"},
		{`[1]`, `map[]`, "not a JSON object"},
		{``, `map[]`, "not a JSON object"},
	} {
		fields, err := Object([]byte(c.data))
		if fmt.Sprintf("%s", fields) != c.fields || !strings.Contains(fmt.Sprint(err), c.err) {
			t.Errorf("Object(%s) = %s, %v; want %s, %s", c.data, fields, err, c.fields, c.err)
		}
	}
}

func TestEach_LimitsDepth(t *testing.T) {
	for depthMax, want := range map[int]bool{2: false, 3: true} {
		err := Each([]byte(`[1,{"a":[]}]`), depthMax, func(string, []byte) bool { return true })
		if (err == nil) != want {
			t.Errorf("three levels with a limit of %d: error %v, want accepted = %v", depthMax, err, want)
		}
	}
}

// FuzzEach checks that Each accepts the same objects and arrays as encoding/json, and leaves its input unchanged.
func FuzzEach(f *testing.F) {
	for seed := range strings.FieldsSeq(`{"a":[1,{}],"b":"\""} [1,] [,1] [1} {"a"} {"a":} {1:2} {}, {}} [ 1`) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input string) {
		data := []byte(input)
		want := json.Valid(data) && bytes.IndexAny(bytes.TrimSpace(data), "{[") == 0

		err := Each(data, objectDepthMax, func(_ string, value []byte) bool {
			if !json.Valid(value) {
				t.Errorf("Each(%q) visited %q, want only valid JSON", input, value)
			}
			return true
		})
		if (err == nil) != want || string(data) != input {
			t.Errorf("Each(%q) = %v and left %q; want accepted = %v and no change", input, err, data, want)
		}
	})
}
