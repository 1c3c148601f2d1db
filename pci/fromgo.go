package pci

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"unicode/utf8"
)

// FromGo converts a Go value to a [Value]. It supports nil, bool, string, int, int64, uint64, float64, json.Number,
// Value, and slices and string-keyed maps of these. A float64 is formatted by [AppendFloat]. FromGo returns an error
// for other types, invalid UTF-8, numbers that are not finite or not valid JSON, and values that exceed the envelope
// limits.
func FromGo(x any) (Value, error) { return FromGoWithin(x, Limits{}) }

// UnsignedBytesMax limits a payload whose texts are not yet replaced by their digests.
const UnsignedBytesMax = 512 << 10

// FromGoWithin is [FromGo] with other limits, up to [UnsignedBytesMax].
func FromGoWithin(x any, limits Limits) (Value, error) {
	text, err := appendGo(make([]byte, 0, typicalEnvelopeBytes/2), x, 0)
	if err != nil {
		return Value{}, fmt.Errorf("creating a JSON value: %w", err)
	}
	v, err := Parse(text, limits)
	if err != nil {
		return Value{}, fmt.Errorf("creating a JSON value: %w", err)
	}
	return v, nil
}

// appendGo appends a Go value to dst as canonical JSON. depth is the number of arrays and objects that enclose it.
func appendGo(dst []byte, value any, depth int) ([]byte, error) {
	// Stop early, so that a cyclic or huge value cannot exhaust the stack or memory. FromGo checks the exact limits
	// afterward.
	if depth > DepthMax {
		return nil, Rejectf(RejectSchema, "arrays and objects are nested more than %d levels deep", DepthMax)
	}
	if len(dst) > UnsignedBytesMax {
		return nil, Rejectf(RejectSchema, "the canonical form exceeds the limit of %d bytes", UnsignedBytesMax)
	}

	switch value := value.(type) {
	case nil:
		return append(dst, "null"...), nil
	case bool:
		return strconv.AppendBool(dst, value), nil
	case string:
		return appendValidString(dst, value)
	case int:
		return strconv.AppendInt(dst, int64(value), 10), nil
	case int64:
		return strconv.AppendInt(dst, value, 10), nil
	case uint64:
		return strconv.AppendUint(dst, value, 10), nil
	case float64:
		if math.IsNaN(value) || math.IsInf(value, 0) {
			return nil, Rejectf(RejectSchema, "%v is not a JSON number", value)
		}
		return AppendFloat(dst, value), nil
	case json.Number:
		// A json.Number is copied verbatim, so a value such as "1,2" would otherwise inject more JSON.
		if n := numberLen(string(value)); n == 0 || n != len(value) {
			return nil, Rejectf(RejectSchema, "%s is not a JSON number", quoteTruncated(string(value)))
		}
		return append(dst, value...), nil
	case Value:
		return value.AppendCanonical(dst), nil
	case []any:
		return appendSlice(dst, value, depth)
	case []string:
		return appendSlice(dst, value, depth)
	case []Value:
		return appendSlice(dst, value, depth)
	case map[string]any:
		return appendMap(dst, value, depth)
	case map[string]string:
		return appendMap(dst, value, depth)
	case map[string]Value:
		return appendMap(dst, value, depth)
	}

	return nil, Rejectf(RejectSchema, "a Go value of type %T cannot be converted to JSON", value)
}

// appendSlice appends elems to dst as a canonical JSON array.
func appendSlice[T any](dst []byte, elems []T, depth int) (_ []byte, err error) {
	dst = append(dst, '[')
	for i, e := range elems {
		if i > 0 {
			dst = append(dst, ',')
		}
		if dst, err = appendGo(dst, e, depth+1); err != nil {
			return nil, err
		}
	}
	return append(dst, ']'), nil
}

// appendMap appends fields to dst as a canonical JSON object, sorted by name.
func appendMap[T any](dst []byte, fields map[string]T, depth int) (_ []byte, err error) {
	names := make([]string, 0, typicalFieldCount)
	for name := range fields { //detlint:allow the names are sorted below
		names = append(names, name)
	}
	slices.Sort(names)

	dst = append(dst, '{')
	for i, name := range names {
		if i > 0 {
			dst = append(dst, ',')
		}
		if dst, err = appendValidString(dst, name); err != nil {
			return nil, err
		}
		dst = append(dst, ':')
		if dst, err = appendGo(dst, fields[name], depth+1); err != nil {
			return nil, err
		}
	}
	return append(dst, '}'), nil
}

// appendValidString is like [AppendString] but rejects invalid UTF-8 instead of replacing it.
func appendValidString(dst []byte, s string) ([]byte, error) {
	if !utf8.ValidString(s) {
		return nil, Rejectf(RejectSchema, "the string %s is not valid UTF-8", quoteTruncated(s))
	}
	return AppendString(dst, s), nil
}
