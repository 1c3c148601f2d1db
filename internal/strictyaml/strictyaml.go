// Package strictyaml reads the YAML files that people write by hand. It refuses unknown fields and a second document.
// Its errors name the line, and no types of Go.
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
			fault = line + ": the value is of the wrong kind"
		}
		return fmt.Errorf("%s: see %s for the format", fault, manual)
	} else if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	if !errors.Is(in.Decode(&yaml.Node{}), io.EOF) {
		return errors.New("it has a second document: remove the line with ---")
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
