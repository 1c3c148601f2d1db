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
	textNode            // a scalar that must be a text: quoted, a block, or a JSON string
	mapNode
	listNode
)

// node is a part of a document before its meaning is checked. YAML and JSON lead to the same nodes.
type node struct {
	kind   nodeKind
	text   string // of a scalar
	names  []*node
	values []*node // values of a mapping, in the order of names, or elements of a sequence
	at     position
}

func (n *node) what() string {
	switch n.kind {
	case mapNode:
		return "a mapping"
	case listNode:
		return "a sequence"
	case textNode:
		return "the string " + strconv.Quote(shortened(n.text))
	}
	return strconv.Quote(shortened(n.text))
}

func shortened(s string) string {
	const bytesMax = 40
	if len(s) <= bytesMax {
		return s
	}
	return strings.ToValidUTF8(s[:bytesMax], "") + "…"
}

// parseYAML parses one YAML document. It refuses anchors, aliases, merge keys, tags and further documents, because they
// can hide from a reader what a document means.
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
	if err := decoder.Decode(&second); err == nil {
		const message = "multiple YAML documents: a constitution must be a single document, without ---"
		return nil, Problems{{Line: second.Line, Column: second.Column, Message: message}}
	}
	if len(document.Content) != 1 {
		return nil, Problems{{Line: 1, Column: 1, Message: "the document is empty"}}
	}

	r := &reader{lines: yamlLines(data)}
	n := r.readYAML(document.Content[0], "", 0)
	return n, r.problems
}

func yamlProblem(err error) Problem {
	if errors.Is(err, io.EOF) {
		return Problem{Line: 1, Column: 1, Message: "the document is empty"}
	}

	p := Problem{Line: 1, Column: 1, Message: "invalid YAML: " + err.Error()}

	// Compile the pattern only here: a hook starts for each tool call and should start fast.
	yamlLine := regexp.MustCompile(`^yaml: (?:unmarshal errors:\n\s*)?(?:line (\d+): )?(.*)`)
	if m := yamlLine.FindStringSubmatch(err.Error()); m != nil {
		p.Message = "invalid YAML: " + m[2]
		if n, err := strconv.Atoi(m[1]); err == nil {
			p.Line = n
		}
	}

	return p
}

func (r *reader) readYAML(source *yaml.Node, path string, depth int) *node {
	result := emptyNode(source)
	switch {
	case depth > depthMax:
		r.fault(result, path, "nested more than %d levels deep", depthMax)
		return result
	case source.Kind == yaml.AliasNode:
		r.fault(result, path, "aliases (*%s) are not allowed: write the value out", source.Value)
		return result
	case source.Anchor != "":
		r.fault(result, path, "anchors (&%s) are not allowed: write the value out wherever you need it", source.Anchor)
	case r.losesNegation(source):
		r.fault(result, path, "starts with !, which YAML treats as a tag: quote the value, as in '!has(…)'")
	case source.Style&yaml.TaggedStyle != 0:
		r.fault(result, path, "tags (%s) are not allowed: remove the tag, because the field's type is fixed",
			source.Tag)
	}

	switch source.Kind {
	case yaml.MappingNode:
		result.kind = mapNode
		for i := 0; i+1 < len(source.Content); i += 2 {
			r.readField(result, source.Content[i], source.Content[i+1], path, depth)
		}
	case yaml.SequenceNode:
		result.kind = listNode
		for i, e := range source.Content {
			result.values = append(result.values, r.readYAML(e, path+"["+strconv.Itoa(i)+"]", depth+1))
		}
	default:
		result.text = source.Value
		if source.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
			result.kind = textNode
		}
	}

	return result
}

// emptyNode returns a node that has only the position of y.
func emptyNode(y *yaml.Node) *node { return &node{at: position{y.Line, y.Column}} }

func (r *reader) readField(n *node, name, value *yaml.Node, path string, depth int) {
	field := name.Value
	if path != "" {
		field = path + "." + field
	}

	switch {
	case name.Kind != yaml.ScalarNode:
		r.fault(emptyNode(name), path, "a field name must be a plain word")
		return
	case name.Value == "<<" && name.Style == 0:
		r.fault(emptyNode(name), path, "merge keys (<<) are not allowed: write the fields out")
		return
	}

	for _, other := range n.names {
		if other.text == name.Value {
			r.fault(emptyNode(name), field, "duplicate field: first defined on line %d", other.at.line)
			return
		}
	}

	key := r.readYAML(name, field, depth+1)
	n.names = append(n.names, key)
	n.values = append(n.values, r.readYAML(value, field, depth+1))
}

// valueNode converts a JSON value. The node has no positions.
func valueNode(v pci.Value) *node {
	n := &node{}
	switch v.Kind() {
	case pci.ObjectKind:
		n.kind = mapNode
		for _, m := range v.Fields() {
			n.names = append(n.names, &node{kind: textNode, text: m.Name})
			n.values = append(n.values, valueNode(m.Value))
		}
	case pci.ArrayKind:
		n.kind = listNode
		for _, e := range v.Elems() {
			n.values = append(n.values, valueNode(e))
		}
	case pci.StringKind:
		n.kind = textNode
		n.text = v.String()
	default:
		n.text = string(v.AppendCanonical(nil))
	}

	return n
}

// losesNegation reports whether YAML has taken the ! that begins a text for a tag. The parser drops a lone ! without a
// trace, which would turn a condition into its opposite.
func (r *reader) losesNegation(source *yaml.Node) bool {
	if source.Kind != yaml.ScalarNode || source.Line < 1 || source.Line > len(r.lines) {
		return false
	}

	line := r.lines[source.Line-1]
	start := source.Column - 1
	if start < 0 || start >= len(line) || line[start] != '!' {
		return false
	}
	namesType := start+1 < len(line) && line[start+1] == '!'
	return !namesType
}

// yamlLines splits a document as YAML does when it counts lines and columns.
func yamlLines(data []byte) (lines [][]rune) {
	breaks := strings.NewReplacer("\r\n", "\n", "\r", "\n", "\u0085", "\n", "\u2028", "\n", "\u2029", "\n")
	for line := range strings.Lines(breaks.Replace(strings.TrimPrefix(string(data), "\ufeff"))) {
		lines = append(lines, []rune(line))
	}
	return lines
}
