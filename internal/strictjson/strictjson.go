// Package strictjson splits JSON objects and arrays that other programs wrote.
//
// encoding/json matches names in any case and keeps the last of two equal names, so the sender and bizra could read the
// same bytes differently. This package returns exact names, and each value as a slice of the input. It checks the
// syntax of the whole input, but accepts invalid UTF-8 and lone surrogates, because agents cut prompts and the output
// of tools at any place. Proofs have a stricter parser in package pci, whose verdicts are part of consensus.
package strictjson

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/go-json-experiment/json/jsontext"
)

// objectDepthMax is the nesting that [Object] accepts. It is the limit of encoding/json.
const objectDepthMax = 10_000

// Object returns the values of an object by name. A repeated name is an error. Names inside the values are not
// compared.
//
// After an error, the map has the first value of each name that could be read, so that the caller can still respond.
func Object(data []byte) (map[string][]byte, error) {
	if jsontext.Value(data).Kind() != '{' {
		return nil, errors.New("it is not a JSON object")
	}

	fields := map[string][]byte{}
	var repeated error
	err := Each(data, objectDepthMax, func(name string, value []byte) bool {
		if fields[name] == nil {
			fields[name] = value
		} else if repeated == nil {
			repeated = fmt.Errorf("the field %.40q is repeated", name)
		}
		return true
	})
	if err != nil {
		return fields, fmt.Errorf("it is not JSON: %w", err)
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
			return nil, fmt.Errorf("the value has more than %d levels", depthMax)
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
		return errors.New("something follows the value")
	}
	return nil
}
