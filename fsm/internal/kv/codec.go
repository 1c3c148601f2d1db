package kv

import "github.com/fxamacker/cbor/v2"

// The CBOR modes are immutable, and safe for concurrent use.
//
//nolint:gochecknoglobals // constant
var (
	encoder = must(cbor.CoreDetEncOptions().EncMode())
	decoder = must(cbor.DecOptions{
		DupMapKey:         cbor.DupMapKeyEnforcedAPF,
		IndefLength:       cbor.IndefLengthForbidden,
		TagsMd:            cbor.TagsForbidden,
		MaxNestedLevels:   8,
		MaxArrayElements:  1 << 16,
		MaxMapPairs:       1 << 10,
		ExtraReturnErrors: cbor.ExtraDecErrorUnknownField,
		UTF8:              cbor.UTF8RejectInvalid,
	}.DecMode())
)

// must panics on an error that only a bug can cause.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// Marshal encodes a value in CBOR's core deterministic encoding (RFC 8949, section 4.2.1).
func Marshal(value any) ([]byte, error) { return encoder.Marshal(value) }

// MustMarshal is [Marshal] for the payload of a command. It panics if CBOR cannot represent the value's type.
func MustMarshal(value any) []byte { return must(Marshal(value)) }

// Unmarshal decodes CBOR strictly: it rejects tags, indefinite lengths, duplicate keys, unknown fields and invalid
// UTF-8.
func Unmarshal(data []byte, into any) error { return decoder.Unmarshal(data, into) }
