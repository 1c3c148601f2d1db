package dialect

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/internal/strictjson"
)

// Limits of a JSON document.
const (
	depthMax   = 200
	membersMax = 256     // of an object whose fields are read
	countMax   = 1 << 31 // of tokens or choices, so that a product of two does not overflow
)

// value is a part of a JSON document. The zero value is a missing field. Reading it never fails, but may set the
// document's fault.
type value struct {
	raw     []byte // a slice of the document
	members []member
	fault   *error
}

type member struct {
	name string
	raw  []byte
}

// parse checks the syntax of a document, which must be an object.
func parse(data []byte) value {
	doc := value{fault: new(error)}
	doc = doc.child(bytes.Trim(data, " \t\r\n"))
	doc.require(doc.startsWith('{'), "not a JSON object")
	return doc
}

// child returns the value for a part of the same document. If that is an object, it splits it into its fields.
func (v value) child(raw []byte) value {
	child := value{raw: raw, fault: v.fault}
	if !child.startsWith('{') {
		return child
	}

	child.forEach(func(name string, raw []byte) bool {
		if len(child.members) == membersMax {
			*v.fault = fmt.Errorf("an object has more than %d fields", membersMax)
			return false
		}

		// In JavaScript, the fields of __proto__ can become those of the object.
		v.require(name != "__proto__", "a field is named __proto__")
		child.members = append(child.members, member{name: name, raw: raw})
		return true
	})
	return child
}

// forEach visits the fields of an object or the elements of an array, until visit returns false.
func (v value) forEach(visit func(name string, raw []byte) bool) {
	if err := strictjson.Each(v.raw, depthMax, visit); err != nil {
		// The parser's error is left out, because it may quote a backend's text.
		*v.fault = fmt.Errorf("the JSON is invalid or nested more than %d levels deep", depthMax)
	}
}

func (v value) startsWith(first byte) bool { return len(v.raw) > 0 && v.raw[0] == first }
func (v value) isPresent() bool            { return len(v.raw) > 0 && !v.startsWith('n') }

func (v value) isEmptyObject() bool {
	return v.startsWith('{') && len(bytes.TrimSpace(v.raw[1:])) == len("}")
}

// unlessEmpty returns a missing field in place of an empty text, an empty list, or an object with only empty texts.
// Some backends write all fields of their types, even those that they do not use.
func (v value) unlessEmpty() value {
	isSet := func(m member) bool { return string(m.raw) != `""` && string(m.raw) != "null" }
	if string(v.raw) == `""` || string(v.raw) == "[]" || (v.startsWith('{') && !slices.ContainsFunc(v.members, isSet)) {
		return value{}
	}
	return v
}

// get returns a field. If another parser could find another one under that name, it sets the fault.
func (v value) get(name string) value { return v.child(v.getWhole(name).raw) }

// getWhole is [value.get] for a field such as a call's arguments, whose own fields are not read and have no limit.
func (v value) getWhole(name string) value {
	found := value{fault: v.fault}
	for _, m := range v.members {
		if !strings.EqualFold(m.name, name) {
			continue
		}
		if found.raw != nil || m.name != name {
			*v.fault = fmt.Errorf("field %q is duplicated or uses different capitalization", name)
		}
		found.raw = m.raw
	}
	return found
}

// items returns the elements of an array. If the value is something else, it returns none. It stops at a fault.
func (v value) items() iter.Seq[value] {
	return func(yield func(value) bool) {
		if !v.startsWith('[') {
			return
		}
		v.forEach(func(_ string, raw []byte) bool {
			item := v.child(raw)
			return *v.fault == nil && yield(item)
		})
	}
}

// text returns the content of a string, "" for null, and the JSON of anything else.
func (v value) text() string {
	switch {
	case !v.isPresent():
		return ""
	case v.startsWith('"'):
		return string(unquote(v.raw))
	}
	return string(v.raw)
}

// count returns a whole number, or 0 for null. Some servers would accept "9" or 9e0 too, so these set the fault.
func (v value) count() int64 {
	if !v.isPresent() {
		return 0
	}
	n, err := strconv.ParseInt(string(v.raw), 10, 64)
	v.require(err == nil, "a count or index is not an integer")
	return min(max(n, -1), countMax)
}

// index returns the field "index", a position in a list. Python would count a negative one from the end.
func (v value) index() int64 {
	n := v.get("index").count()
	v.require(n >= 0, "an index is negative")
	return n
}

// require sets the fault unless ok is true.
func (v value) require(ok bool, fault string) {
	if !ok && v.fault != nil {
		*v.fault = errors.New(fault)
	}
}

// withField returns the text of an object in which a field is replaced or added. All other bytes stay. It also replaces
// the fields whose name differs only in case, so that no parser finds another value.
func (v value) withField(name string, raw []byte) []byte {
	var text []byte
	done := 0
	found := false
	for _, m := range v.members {
		if at := offset(v.raw, m.raw); strings.EqualFold(m.name, name) {
			text = append(append(text, v.raw[done:at]...), raw...)
			done = at + len(m.raw)
			found = found || m.name == name
		}
	}

	text = append(text, v.raw[done:]...)
	if found {
		return text
	}
	return fmt.Appendf(text[:len(text)-1], "%s%q:%s}", strings.Repeat(",", min(len(v.members), 1)), name, raw)
}

// offset returns where part, a slice of text, begins.
func offset(text, part []byte) int { return cap(text) - cap(part) }

func unquote(raw []byte) []byte {
	var s string
	if bytes.IndexByte(raw, '\\') < 0 || json.Unmarshal(raw, &s) != nil {
		return raw[1 : len(raw)-1]
	}
	return []byte(s)
}

func marshal(v any) []byte {
	text, _ := json.Marshal(v) // v has only strings, numbers and valid JSON
	return text
}
