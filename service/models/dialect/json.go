package dialect

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
)

// Limits of a JSON document.
const (
	depthMax   = 200
	membersMax = 256     // of an object whose members are read
	countMax   = 1 << 31 // of tokens or choices, so that a product of two does not overflow
)

// value is a part of a JSON document. The zero value is a missing member. Reading it never fails, but may set the
// document's fault. encoding/json is of no use here: it takes ten times as long, and accepts a name that is repeated or
// has another case.
type value struct {
	raw     []byte // a slice of the document
	members []member
	fault   *error
}

type member struct{ name, raw []byte }

// parse checks the structure of a document, which must be an object.
func parse(text []byte) value {
	doc := value{fault: new(error)}
	doc = doc.child(bytes.Trim(text, " \t\r\n"))
	doc.require(doc.is('{'), "it is not a JSON object")
	return doc
}

func (v value) child(raw []byte) value {
	c := value{raw: raw, fault: v.fault}
	if c.is('{') && scan(raw, 0, 0, c.add, nil) != len(raw) {
		*v.fault = fmt.Errorf("it is not valid JSON, or has more than %d levels", depthMax)
	}
	return c
}

func (v *value) add(m member) bool {
	if m.name != nil {
		v.members = append(v.members, m)
	}
	v.require(string(m.name) != "__proto__", "a member is named __proto__") // in JavaScript, its members can become those of the object
	if len(v.members) > membersMax {
		v.members, *v.fault = nil, fmt.Errorf("an object has more than %d members", membersMax)
	}
	return true
}

func (v value) is(first byte) bool { return len(v.raw) > 0 && v.raw[0] == first }
func (v value) present() bool      { return len(v.raw) > 0 && !v.is('n') }

// get returns a member. If another parser could find another one under that name, it sets the fault.
func (v value) get(name string) (found value) {
	for _, m := range v.members {
		if !bytes.EqualFold(m.name, []byte(name)) {
			continue
		}
		if found.raw != nil || string(m.name) != name {
			*v.fault = fmt.Errorf("the member %q is repeated, or has another case", name)
		}
		found = v.child(m.raw)
	}
	return found
}

// items returns the elements of an array. If the value is something else, it returns none. It stops at a fault.
func (v value) items() iter.Seq[value] {
	return func(yield func(value) bool) {
		if v.is('[') {
			item := value{fault: v.fault}
			scan(v.raw, 0, 0, func(m member) bool {
				members := item.members
				item.members = nil
				return *v.fault == nil && yield(value{m.raw, members, v.fault})
			}, item.add)
		}
	}
}

// text returns the content of a string, "" for null, and the JSON of anything else.
func (v value) text() string {
	switch {
	case !v.present():
		return ""
	case v.is('"'):
		return string(unquote(v.raw))
	}
	return string(v.raw)
}

// count returns a whole number, or 0 for null. Some servers would accept "9" or 9e0 too, so these set the fault.
func (v value) count() int64 {
	if !v.present() {
		return 0
	}
	n, err := strconv.ParseInt(string(v.raw), 10, 64)
	v.require(err == nil, "a count or an index is not a whole number")
	return min(max(n, -1), countMax)
}

// index returns the member "index", a position in a list. Python would count a negative one from the end.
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

// with returns the text of an object in which a member is replaced or added. All other bytes stay. It also replaces the
// members whose name differs only in case, so that no parser finds another value.
func (v value) with(name string, raw []byte) []byte {
	var text []byte
	done := 0
	found := false
	for _, m := range v.members {
		if at := offset(v.raw, m.raw); bytes.EqualFold(m.name, []byte(name)) {
			text = append(append(text, v.raw[done:at]...), raw...)
			done = at + len(m.raw)
			found = found || string(m.name) == name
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

// scan returns the end of the value that starts at b[i], or -1 if it is not valid. It passes the value's members or
// elements to visit, and theirs to inner. Both may be nil. It does not look into strings, because their content cannot
// change the structure.
func scan(b []byte, i, depth int, visit, inner func(member) bool) int {
	if i >= len(b) || depth >= depthMax {
		return -1
	}
	if b[i] != '{' && b[i] != '[' {
		return scanScalar(b, i)
	}

	closing := b[i] + 2
	i = skipSpace(b, i+1)
	if i < len(b) && b[i] == closing {
		return i + 1
	}

	for i < len(b) {
		var name []byte
		if closing == '}' {
			end := scanScalar(b, i)
			colon := skipSpace(b, max(end, 0))
			if end < 0 || b[i] != '"' || colon == len(b) || b[colon] != ':' {
				return -1
			}
			if visit != nil {
				name = unquote(b[i:end])
			}
			i = skipSpace(b, colon+1)
		}

		end := scan(b, i, depth+1, inner, nil)
		if end < 0 || visit != nil && !visit(member{name, b[i:end]}) {
			return -1
		}

		i = skipSpace(b, end)
		if i < len(b) && b[i] == closing {
			return i + 1
		} else if i == len(b) || b[i] != ',' {
			return -1
		}

		i = skipSpace(b, i+1)
	}

	return -1
}

func scanScalar(b []byte, i int) int {
	end := i + 1
	if b[i] != '"' {
		for end < len(b) && b[end] > ' ' && b[end] != ',' && b[end] != ']' && b[end] != '}' {
			end++
		}
		if !json.Valid(b[i:end]) {
			return -1
		}
		return end
	}

	for {
		n := bytes.IndexByte(b[end:], '"')
		if n < 0 {
			return -1
		}

		end += n + 1
		before := end - 2
		for b[before] == '\\' {
			before--
		}

		if (end-before)%2 == 0 { // the quote is not escaped
			return end
		}
	}
}

func skipSpace(b []byte, i int) int {
	for i < len(b) && (b[i] == ' ' || b[i] == '\n' || b[i] == '\t' || b[i] == '\r') {
		i++
	}
	return i
}
