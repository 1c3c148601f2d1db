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
	// The decoder would build an error for each pair of equal keys, which takes gigabytes for a file of 64 KiB.
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return err
	}
	if err := checkUniqueKeys(&document); err != nil {
		return fmt.Errorf("%w: see %s for the format", err, manual)
	}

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

// checkUniqueKeys returns an error for the first key that is repeated within a mapping.
func checkUniqueKeys(n *yaml.Node) error {
	lines := map[string]int{}
	for i, child := range n.Content {
		if isKey := n.Kind == yaml.MappingNode && i%2 == 0; isKey {
			if first, repeated := lines[child.Value]; repeated {
				return fmt.Errorf("line %d: mapping key %q already defined at line %d", child.Line, child.Value, first)
			}
			lines[child.Value] = child.Line
		}
		if err := checkUniqueKeys(child); err != nil {
			return err
		}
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
