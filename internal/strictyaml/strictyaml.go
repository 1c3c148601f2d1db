// Package strictyaml decodes handwritten YAML files. It rejects unknown fields and multiple documents. Errors include
// line numbers and omit Go type names.
package strictyaml

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Decode reads a text into v. An empty text leaves v unchanged. manual is the document that describes the format.
func Decode(text []byte, v any, manual string) error {
	in := yaml.NewDecoder(bytes.NewReader(text))
	in.KnownFields(true)
	var wrong *yaml.TypeError
	if err := in.Decode(v); errors.As(err, &wrong) {
		line, _, _ := strings.Cut(wrong.Errors[0], ":")
		fault, _, _ := strings.Cut(wrong.Errors[0], " in type ")
		if strings.Contains(fault, "cannot unmarshal") {
			fault = line + ": the value has the wrong type"
		}
		return fmt.Errorf("%s: see %s for the format", fault, manual)
	} else if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	if !errors.Is(in.Decode(&yaml.Node{}), io.EOF) {
		return errors.New("multiple YAML documents are not supported: remove the --- line")
	}
	return nil
}

// Line returns the line of the last key of a path that the text has, or 0.
func Line(text []byte, path ...string) (line int) {
	value := &yaml.Node{}
	if yaml.Unmarshal(text, value) == nil && len(value.Content) > 0 {
		value = value.Content[0]
	}

	for _, name := range path {
		for i, pairs := 0, value.Content; i+1 < len(pairs); i += 2 {
			if pairs[i].Value == name {
				line = pairs[i].Line
				value = pairs[i+1]
			}
		}
	}

	return line
}
