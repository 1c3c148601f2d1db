package constitution

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	yaml "go.yaml.in/yaml/v3"

	"github.com/bizra/bizra/pci"
)

type nodeKind uint8

const (
	scalarNode nodeKind = iota
	stringNode          // a scalar that can only be a string: quoted, a block, or a JSON string
	mapNode
	listNode
)

// node is an element of a document's syntax tree, before validation. YAML and JSON are converted to the same nodes.
type node struct {
	kind   nodeKind
	text   string // the value of a scalar
	keys   []*node
	values []*node // values of a mapping, in the order of keys, or elements of a sequence
	pos    position
}

// describe returns a phrase for n that completes a message such as "must be an integer, not …".
func (n *node) describe() string {
	switch n.kind {
	case mapNode:
		return "a mapping"
	case listNode:
		return "a sequence"
	case stringNode:
		return "the string " + strconv.Quote(truncate(n.text))
	}
	return strconv.Quote(truncate(n.text))
}

// truncate shortens s to 40 bytes for a problem message, without leaving a partial character.
func truncate(s string) string {
	const bytesMax = 40
	if len(s) <= bytesMax {
		return s
	}
	return strings.ToValidUTF8(s[:bytesMax], "") + "…"
}

// parseYAML parses a single YAML document. It rejects anchors, aliases, merge keys, tags and additional documents,
// because they can hide a document's meaning from a reviewer.
func parseYAML(data []byte) (*node, Problems) {
	if len(data) > DocumentBytesMax {
		message := fmt.Sprintf("the document is %d bytes, which exceeds the limit of %d", len(data), DocumentBytesMax)
		return nil, Problems{{Line: 1, Column: 1, Message: message}}
	}
	if !utf8.Valid(data) {
		return nil, Problems{{Line: 1, Column: 1, Message: "the document is not valid UTF-8"}}
	}

	decoder := yaml.NewDecoder(strings.NewReader(string(data)))
	var document, second yaml.Node
	if err := decoder.Decode(&document); err != nil {
		return nil, Problems{yamlProblem(err)}
	}

	switch err := decoder.Decode(&second); {
	case err == nil:
		const message = "multiple YAML documents: a constitution must be a single document, without ---"
		return nil, Problems{{Line: second.Line, Column: second.Column, Message: message}}
	case !errors.Is(err, io.EOF):
		// Accepting the first document alone would silently drop the rules in a malformed second one.
		return nil, Problems{yamlProblem(err)}
	}

	if len(document.Content) != 1 {
		return nil, Problems{{Line: 1, Column: 1, Message: "the document is empty"}}
	}

	r := &reader{sourceLines: splitYAMLLines(data)}
	n := r.convertYAML(document.Content[0], "", 0)
	return n, r.problems
}

// yamlProblem converts an error from the YAML parser to a [Problem], extracting the line number from its message.
func yamlProblem(err error) Problem {
	if errors.Is(err, io.EOF) {
		return Problem{Line: 1, Column: 1, Message: "the document is empty"}
	}

	p := Problem{Line: 1, Column: 1, Message: "invalid YAML: " + err.Error()}

	// Compile the pattern here instead of at startup, because a hook process starts for every tool call.
	yamlLine := regexp.MustCompile(`^yaml: (?:unmarshal errors:\n\s*)?(?:line (\d+): )?(.*)`)
	if m := yamlLine.FindStringSubmatch(err.Error()); m != nil {
		p.Message = "invalid YAML: " + m[2]
		if n, err := strconv.Atoi(m[1]); err == nil {
			p.Line = n
		}
	}

	return p
}

// convertYAML recursively converts a node of the YAML library, and records a problem for each YAML feature that is not
// allowed. depth is the node's nesting level.
func (r *reader) convertYAML(source *yaml.Node, path string, depth int) *node {
	result := nodeAt(source)
	switch {
	case depth > depthMax:
		r.addProblem(result, path, "nested more than %d levels deep", depthMax)
		return result
	case source.Kind == yaml.AliasNode:
		r.addProblem(result, path, "aliases (*%s) are not allowed: write the value out", source.Value)
		return result
	case source.Anchor != "":
		r.addProblem(result, path,
			"anchors (&%s) are not allowed: write the value out wherever you need it", source.Anchor)
	case r.startsWithTagIndicator(source):
		r.addProblem(result, path, "starts with !, which YAML treats as a tag: quote the value, as in '!has(…)'")
	case source.Style&yaml.TaggedStyle != 0:
		r.addProblem(result, path, "tags (%s) are not allowed: remove the tag, because the field's type is fixed",
			source.Tag)
	}

	switch source.Kind {
	case yaml.MappingNode:
		result.kind = mapNode

		// Content alternates between keys and values.
		keyLines := map[string]int{}
		for i := 0; i+1 < len(source.Content); i += 2 {
			r.convertYAMLField(result, keyLines, source.Content[i], source.Content[i+1], path, depth)
		}
	case yaml.SequenceNode:
		result.kind = listNode
		for i, e := range source.Content {
			result.values = append(result.values, r.convertYAML(e, path+"["+strconv.Itoa(i)+"]", depth+1))
		}
	default:
		result.text = source.Value
		if source.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
			result.kind = stringNode
		}
	}

	return result
}

// nodeAt returns an empty node at the source position of y.
func nodeAt(y *yaml.Node) *node { return &node{pos: position{y.Line, y.Column}} }

// convertYAMLField converts one key and value, and appends them to the mapping n. It rejects complex keys, merge keys
// and duplicates. keyLines has the line of each key in n.
func (r *reader) convertYAMLField(n *node, keyLines map[string]int, name, value *yaml.Node, path string, depth int) {
	field := name.Value
	if path != "" {
		field = path + "." + field
	}

	switch {
	case name.Kind != yaml.ScalarNode:
		r.addProblem(nodeAt(name), path, "a field name must be a plain word")
		return
	case name.Value == "<<" && name.Style == 0:
		r.addProblem(nodeAt(name), path, "merge keys (<<) are not allowed: write the fields out")
		return
	}

	if line, isDuplicate := keyLines[name.Value]; isDuplicate {
		r.addProblem(nodeAt(name), field, "duplicate field: first defined on line %d", line)
		return
	}
	keyLines[name.Value] = name.Line

	key := r.convertYAML(name, field, depth+1)
	n.keys = append(n.keys, key)
	n.values = append(n.values, r.convertYAML(value, field, depth+1))
}

// nodeFromJSON converts a JSON value to nodes, which have no source positions.
func nodeFromJSON(v pci.Value) *node {
	n := &node{}
	switch v.Kind() {
	case pci.ObjectKind:
		n.kind = mapNode
		for _, m := range v.Fields() {
			n.keys = append(n.keys, &node{kind: stringNode, text: m.Name})
			n.values = append(n.values, nodeFromJSON(m.Value))
		}
	case pci.ArrayKind:
		n.kind = listNode
		for _, e := range v.Elems() {
			n.values = append(n.values, nodeFromJSON(e))
		}
	case pci.StringKind:
		n.kind = stringNode
		n.text = v.String()
	default:
		n.text = string(v.AppendCanonical(nil))
	}

	return n
}

// startsWithTagIndicator reports whether an unquoted scalar starts with a single !, which YAML parses as a tag. The
// parser silently drops a lone !, which would invert a condition such as "! has(x)", so only the source line reveals
// it.
func (r *reader) startsWithTagIndicator(source *yaml.Node) bool {
	if source.Kind != yaml.ScalarNode || source.Line < 1 || source.Line > len(r.sourceLines) {
		return false
	}

	line := r.sourceLines[source.Line-1]
	start := source.Column - 1
	if start < 0 || start >= len(line) || line[start] != '!' {
		return false
	}
	isStandardTag := start+1 < len(line) && line[start+1] == '!'
	return !isStandardTag
}

// splitYAMLLines splits a document into lines of runes, so that the YAML parser's line and column numbers index them.
func splitYAMLLines(data []byte) (lines [][]rune) {
	breaks := strings.NewReplacer("\r\n", "\n", "\r", "\n", "\u0085", "\n", "\u2028", "\n", "\u2029", "\n")
	for line := range strings.Lines(breaks.Replace(strings.TrimPrefix(string(data), "\ufeff"))) {
		lines = append(lines, []rune(line))
	}
	return lines
}
