// Package strictjson splits externally produced JSON objects and arrays.
//
// encoding/json matches keys case-insensitively and keeps the last duplicate, so the sender and bizra could interpret
// the same bytes differently. This package returns exact keys, with each value as a slice of the input. It validates
// the syntax of the entire input but accepts invalid UTF-8 and lone surrogates, because agents truncate prompts and
// tool output at arbitrary offsets. Proofs use the stricter, consensus-critical parser in package pci.
package strictjson

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
)

// objectDepthMax is the nesting that [Object] accepts. It is the limit of encoding/json.
const objectDepthMax = 10_000

// Object returns the values of an object by name. A repeated name is an error. Names inside the values are not
// compared.
//
// After an error, the map has the first value of each name that could be read, so that the caller can still respond.
func Object(data []byte) (map[string][]byte, error) {
	if jsontext.Value(data).Kind() != '{' {
		return nil, errors.New("not a JSON object")
	}

	fields := map[string][]byte{}
	var repeated error
	err := Each(data, objectDepthMax, func(name string, value []byte) bool {
		if fields[name] == nil {
			fields[name] = value
		} else if repeated == nil {
			repeated = fmt.Errorf("duplicate field %.40q", name)
		}
		return true
	})
	if err != nil {
		return fields, fmt.Errorf("invalid JSON: %w", err)
	}
	return fields, repeated
}

// Each calls visit for each field of an object, even a repeated one, or for each element of an array, with an empty
// name. If visit returns false, Each returns nil and does not check the rest.
//
// Objects and arrays may be nested depthMax deep, including the outermost. An error may quote a part of data.
func Each(data []byte, depthMax int, visit func(name string, value []byte) bool) error {
	// The decoder reads a bytes.Buffer in place, but would copy from any other reader.
	in := bytes.NewBuffer(data)
	decoder := jsontext.NewDecoder(in, jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	opening, err := decoder.ReadToken()
	if err != nil {
		return err
	}
	isObject := opening.Kind() == '{'
	if !isObject && opening.Kind() != '[' {
		return errors.New("the value is neither an object nor an array")
	}

	for decoder.PeekKind() != '}' && decoder.PeekKind() != ']' {
		name := ""
		if isObject {
			token, err := decoder.ReadToken()
			if err != nil {
				return err
			}
			name = token.String()
		}

		value, err := readValue(decoder, data, depthMax)
		if err != nil {
			return err
		}
		if !visit(name, value) {
			return nil
		}
	}
	return readEnd(decoder)
}

// readValue returns the next value as a slice of data, the decoder's input. [jsontext.Decoder.ReadValue] has no option
// to limit the depth.
func readValue(decoder *jsontext.Decoder, data []byte, depthMax int) ([]byte, error) {
	start := decoder.InputOffset()
	startDepth := decoder.StackDepth()
	for {
		if _, err := decoder.ReadToken(); err != nil {
			return nil, err
		}
		if decoder.StackDepth() > depthMax {
			return nil, fmt.Errorf("the value is nested more than %d levels deep", depthMax)
		}

		if decoder.StackDepth() == startDepth {
			// start is the end of the previous token, so a separator may precede the value.
			return bytes.TrimLeft(data[start:decoder.InputOffset()], ":, \t\r\n"), nil
		}
	}
}

// readEnd reads the closing bracket, and checks that nothing follows.
func readEnd(decoder *jsontext.Decoder) error {
	if _, err := decoder.ReadToken(); err != nil {
		return err
	}
	if _, err := decoder.ReadToken(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected data after the value")
	}
	return nil
}
