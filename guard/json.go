package guard

import (
	"encoding/json"
	"errors"
	"regexp"
	"strconv"
	"sync"
)

// stringOrNumber matches the numbers in valid JSON. It also matches strings, so that callers can skip them.
var stringOrNumber = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*`)
})

// DecodeJSON decodes a tool's arguments. A number that is too large for a float64 is an error, but the rest is still
// decoded, with nil in its place. After other errors, the value is nil.
func DecodeJSON(text string) (value any, err error) {
	err = json.Unmarshal([]byte(text), &value)
	if _, isTooLarge := errors.AsType[*json.UnmarshalTypeError](err); !isTooLarge {
		return value, err
	}

	// Unmarshal has put 0 there, which a tool would never read.
	text = stringOrNumber().ReplaceAllStringFunc(text, func(token string) string {
		if _, err := strconv.ParseFloat(token, 64); errors.Is(err, strconv.ErrRange) {
			return "null"
		}
		return token
	})

	var rest any
	_ = json.Unmarshal([]byte(text), &rest) // the text is valid
	return rest, err
}
