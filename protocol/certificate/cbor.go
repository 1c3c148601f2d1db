package certificate

import (
	"bytes"
	"fmt"

	"github.com/fxamacker/cbor/v2"
)

//nolint:gochecknoglobals // constant; their options are valid
var (
	// A nil slice is encoded as an empty one, so null is never canonical. Each message then has exactly one encoding.
	encMode, _ = cbor.EncOptions{
		Sort:          cbor.SortCoreDeterministic,
		IndefLength:   cbor.IndefLengthForbidden,
		NilContainers: cbor.NilContainerAsEmpty,
	}.EncMode()
	decMode, _ = cbor.DecOptions{
		IndefLength:     cbor.IndefLengthForbidden,
		TagsMd:          cbor.TagsForbidden,
		MaxNestedLevels: 4,
		UTF8:            cbor.UTF8RejectInvalid,
	}.DecMode()
)

// Marshal encodes a fixed-type message as core deterministic CBOR.
func Marshal(message any) []byte {
	b, err := encMode.Marshal(message)
	if err != nil {
		panic(err) // cannot happen: the types are fixed
	}
	return b
}

// Unmarshal decodes b into message, accepting only the encoding that [Marshal] produces. Any error wraps invalid.
func Unmarshal(b []byte, message any, invalid error) error {
	if err := decMode.Unmarshal(b, message); err != nil {
		return fmt.Errorf("%w: %w", invalid, err)
	}

	// The decoder also accepts other encodings of the same value, such as an integer that is longer than necessary.
	if !bytes.Equal(Marshal(message), b) {
		return fmt.Errorf("%w: not in canonical form", invalid)
	}
	return nil
}
