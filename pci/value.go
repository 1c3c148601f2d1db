package pci

import (
	"math"
	"strconv"
	"strings"
)

// Kind is the type of a JSON value.
type Kind uint8

// The kinds of JSON values.
const (
	NullKind Kind = iota
	BoolKind
	NumberKind
	StringKind
	ArrayKind
	ObjectKind
)

// String returns the kind's name with its article, for use in error messages.
func (k Kind) String() string {
	names := [...]string{
		NullKind:   "null",
		BoolKind:   "a boolean",
		NumberKind: "a number",
		StringKind: "a string",
		ArrayKind:  "an array",
		ObjectKind: "an object",
	}
	if int(k) < len(names) {
		return names[k]
	}
	return "kind " + strconv.Itoa(int(k))
}

// Value is an immutable JSON value, stored in canonical form with numbers preserved as received. Values can be compared
// with ==. The zero Value is null.
type Value struct {
	kind Kind
	text string // canonical; "" for null
}

// Field is one field of an object.
type Field struct {
	Name  string
	Value Value
}

// Parse parses a JSON value. It rejects duplicate names, lone surrogates, invalid UTF-8, numbers that do not fit in a
// float64, trailing data, and input that exceeds the limits. Any error is a [*Reject] with code [RejectSchema] that
// includes the byte offset.
func Parse(text []byte, lim Limits) (Value, error) {
	canonical, err := toCanonical(text, lim)
	if err != nil {
		return Value{}, err
	}
	return valueFromCanonical(string(canonical)), nil
}

// Kind returns the type of the value.
func (v Value) Kind() Kind { return v.kind }

// Bool reports whether v is the JSON value true.
func (v Value) Bool() bool { return v.kind == BoolKind && v.text == "true" }

// String returns the contents of a JSON string, or "" if v is not a string.
func (v Value) String() string {
	if v.kind != StringKind {
		return ""
	}
	return unescape(v.text[1 : len(v.text)-1])
}

// NumberText returns a number exactly as it was received, or "" if v is not a number.
func (v Value) NumberText() string {
	if v.kind != NumberKind {
		return ""
	}
	return v.text
}

// Float64 returns the float64 nearest to v. ok is false if v is not a number.
func (v Value) Float64() (f float64, ok bool) {
	if v.kind != NumberKind {
		return 0, false
	}
	f, err := strconv.ParseFloat(v.text, 64)
	if err != nil || math.IsInf(f, 0) {
		return 0, false
	}
	return f, true
}

// Int64 returns v as an integer. ok is false if v is not a number, has a decimal point or an exponent, or does not fit
// in an int64.
func (v Value) Int64() (n int64, ok bool) {
	if v.kind != NumberKind {
		return 0, false
	}
	n, err := strconv.ParseInt(v.text, 10, 64)
	return n, err == nil
}

// Elems returns the elements of an array, or nil if v is not an array.
func (v Value) Elems() []Value {
	if v.kind != ArrayKind {
		return nil
	}

	var elems []Value
	for i := 1; v.text[i] != ']'; {
		end := skipValue(v.text, i)
		elems = append(elems, valueFromCanonical(v.text[i:end]))
		i = end
		if v.text[i] == ',' {
			i++
		}
	}

	return elems
}

// Fields returns the fields of an object, sorted by name in code point order, or nil if v is not an object.
func (v Value) Fields() []Field { return v.AppendFields(nil) }

// AppendFields appends the result of [Value.Fields].
func (v Value) AppendFields(fields []Field) []Field {
	for c := v.fieldCursor(); c.next(); {
		fields = append(fields, Field{Name: c.name, Value: c.value()})
	}
	return fields
}

// Get returns the named field of an object. ok is false if the field is missing or v is not an object.
func (v Value) Get(name string) (field Value, ok bool) {
	for c := v.fieldCursor(); c.next(); {
		if c.name == name {
			return c.value(), true
		}
		if c.name > name { // fields are sorted
			break
		}
	}
	return Value{}, false
}

// At follows a path of names through nested objects. It returns null if a field is missing.
func (v Value) At(path ...string) Value {
	for _, name := range path {
		v, _ = v.Get(name)
	}
	return v
}

// AppendCanonical appends the canonical form.
func (v Value) AppendCanonical(dst []byte) []byte { return append(dst, v.Canonical()...) }

// Canonical returns the canonical form.
func (v Value) Canonical() string {
	if v.kind == NullKind {
		return "null"
	}
	return v.text
}

// MarshalJSON returns the canonical form.
func (v Value) MarshalJSON() ([]byte, error) { return v.AppendCanonical(nil), nil }

// UnmarshalJSON implements json.Unmarshaler by calling [Parse] with the envelope limits.
func (v *Value) UnmarshalJSON(data []byte) error {
	parsed, err := Parse(data, Limits{})
	if err != nil {
		return err
	}
	*v = parsed
	return nil
}

// fieldCursor iterates over the fields of an object in canonical text.
type fieldCursor struct {
	text       string
	pos        int    // offset of the next name, or of the closing brace
	name       string // the current field's name, unescaped
	hasEscapes bool   // text contains a backslash, so names may need unescaping

	// The current field is text[fieldStart:valueEnd], and its value is text[valueStart:valueEnd].
	fieldStart, valueStart, valueEnd int
}

// fieldCursor returns a cursor positioned before v's first field. If v is not an object, the cursor yields no fields.
func (v Value) fieldCursor() fieldCursor {
	if v.kind != ObjectKind {
		return fieldCursor{text: "{}", pos: 1}
	}
	return fieldCursor{text: v.text, pos: 1, hasEscapes: strings.IndexByte(v.text, '\\') >= 0}
}

// next advances to the next field. It returns false at the end of the object.
func (c *fieldCursor) next() bool {
	if c.text[c.pos] == '}' {
		return false
	}

	nameEnd := skipString(c.text, c.pos)
	c.name = c.text[c.pos+1 : nameEnd-1]
	if c.hasEscapes {
		c.name = unescape(c.name)
	}

	c.fieldStart = c.pos
	c.valueStart = nameEnd + 1
	c.valueEnd = skipValue(c.text, c.valueStart)
	c.pos = c.valueEnd
	if c.text[c.pos] == ',' {
		c.pos++
	}
	return true
}

func (c *fieldCursor) value() Value { return valueFromCanonical(c.text[c.valueStart:c.valueEnd]) }

// valueFromCanonical wraps canonical JSON in a Value without validating it. It maps null to the zero Value, so that ==
// works.
func valueFromCanonical(text string) Value {
	switch text[0] {
	case '{':
		return Value{kind: ObjectKind, text: text}
	case '[':
		return Value{kind: ArrayKind, text: text}
	case '"':
		return Value{kind: StringKind, text: text}
	case 't', 'f':
		return Value{kind: BoolKind, text: text}
	case 'n':
		return Value{}
	}
	return Value{kind: NumberKind, text: text}
}

// skipValue returns the offset after the value that begins at i. text must be canonical JSON.
func skipValue(text string, i int) int {
	switch text[i] {
	case '"':
		return skipString(text, i)
	case '{', '[':
		return skipNested(text, i)
	}

	// A number or a literal ends at the next delimiter.
	for i < len(text) && text[i] != ',' && text[i] != '}' && text[i] != ']' {
		i++
	}
	return i
}

// skipNested returns the offset after the array or object that begins at i. text must be canonical JSON, so it is
// enough to count the brackets outside strings.
func skipNested(text string, i int) int {
	depth := 0
	for {
		switch text[i] {
		case '"':
			i = skipString(text, i)
			continue
		case '{', '[':
			depth++
		case '}', ']':
			depth--
			if depth == 0 {
				return i + 1
			}
		}
		i++
	}
}

// skipString returns the offset after the string that begins at i. The closing quote is the first one that is preceded
// by an even number of backslashes.
func skipString(text string, i int) int {
	for i++; ; {
		quotePos := i + strings.IndexByte(text[i:], '"')
		backslashesStart := quotePos
		for text[backslashesStart-1] == '\\' {
			backslashesStart--
		}
		i = quotePos + 1
		if (quotePos-backslashesStart)%2 == 0 {
			return i
		}
	}
}
