package lint

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/diff"
	yaml "go.yaml.in/yaml/v3"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
)

// File is a checked file with the rules of one layer.
type File struct {
	Text         []byte
	Constitution *constitution.Constitution // only in the federation's layer
	Layer        *constitution.Layer
	Policy       *settings.Policy      // the file together with the layers below it
	Warnings     constitution.Problems // about rules that hardly do what their author meant

	source constitution.Source
}

// Read parses the file of a layer, and checks its names and conditions. below has the layers to which the file adds,
// and may be nil for the federation's. Mistakes in the file are returned as [constitution.Problems].
func Read(text []byte, of effect.Layer, below *settings.Policy) (*File, error) {
	file := &File{Text: text, source: constitution.ReadSource(text)}
	var err error
	switch of {
	case effect.FederationLayer:
		file.Constitution, err = constitution.Parse(text)
	case effect.RegionLayer:
		file.Layer, err = constitution.ParseLayer(text, of, below.Labels)
	case effect.PersonLayer, effect.ProjectLayer:
		file.Layer, err = settings.ParseLocalLayer(text, of, below.Labels)
	}
	if err != nil {
		return nil, err
	}

	if file.Constitution != nil {
		file.Layer = file.Constitution.Layer()
		file.Policy = settings.PolicyOf(file.Constitution)
	} else {
		file.Policy = addLayer(below, file.Layer, of)
	}

	if problems := file.lint(); len(problems) > 0 {
		return nil, problems
	}
	return file, nil
}

func addLayer(below *settings.Policy, layer *constitution.Layer, of effect.Layer) *settings.Policy {
	shared := &constitution.Layer{Labels: below.Labels, Rules: below.Rules}
	policy := &settings.Policy{Hash: below.Hash, Tools: below.Tools}
	if of == effect.RegionLayer {
		shared = constitution.Stack(shared, layer)
	} else {
		// A project's file need not be in its project yet. Its rules keep their layer in their names.
		policy.Person = layer
	}

	policy.Labels = shared.Labels
	policy.Rules = shared.Rules
	return policy
}

// Save replaces a project's file in one step, so that no agent is evaluated by half of it.
func (f *File) Save(path string) error { return durable.Swap(path, f.Text, 0o644, true) }

// ownRules returns the rules that the file itself has, without those that it extends.
func (f *File) ownRules() []effect.Rule { return f.Layer.Rules[:f.source.Rules()] }

// StackLayers returns the rules and labels of a policy, with those of the person.
func StackLayers(policy *settings.Policy) *constitution.Layer {
	return constitution.Stack(&constitution.Layer{Labels: policy.Labels, Rules: policy.Rules}, policy.Person)
}

// YAML turns the canonical form of a constitution or a layer into a file that a person can read and edit.
func YAML(canonical []byte) ([]byte, error) {
	value, err := pci.Parse(canonical, pci.Limits{BytesMax: len(canonical)})
	if err != nil {
		return nil, fmt.Errorf("failed to read the rules: %w", err)
	}

	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	err = errors.Join(encoder.Encode(yamlNode(value, 0)), encoder.Close())
	return text.Bytes(), err
}

// oneLineDepth is that of a rule's selectors: below the document, the list of rules, and the rule.
const oneLineDepth = 3

func yamlNode(value pci.Value, depth int) *yaml.Node {
	node := &yaml.Node{}
	switch value.Kind() {
	case pci.ObjectKind:
		node.Kind = yaml.MappingNode
		for _, field := range sortInReadingOrder(value.Fields()) {
			node.Content = append(node.Content, yamlText(field.Name), yamlNode(field.Value, depth+1))
		}
	case pci.ArrayKind:
		node.Kind = yaml.SequenceNode
		for _, elem := range value.Elems() {
			node.Content = append(node.Content, yamlNode(elem, depth+1))
		}
	case pci.StringKind:
		return yamlText(value.String())
	default:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: value.Canonical()}
	}

	isInnerList := node.Kind == yaml.SequenceNode && depth > 1
	if isInnerList || depth >= oneLineDepth {
		node.Style = yaml.FlowStyle
	}
	return node
}

func yamlText(text string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}
}

// sortInReadingOrder sorts fields as the guide writes them. All others follow in their order.
func sortInReadingOrder(fields []pci.Field) []pci.Field {
	first := []string{
		"version", "labels", "tools", "rules", "name", "deny", "ask", "when", "above", "by", "within", "audit",
		"who", "unless_who", "tool", "unless_tool", "does", "what", "where", "sum",
	}
	rank := func(field pci.Field) int {
		if i := slices.Index(first, field.Name); i >= 0 {
			return i
		}
		return len(first)
	}

	slices.SortStableFunc(fields, func(a, b pci.Field) int { return rank(a) - rank(b) })
	return fields
}

// Diff returns the lines in which two layers differ, or "".
func Diff(was, next *constitution.Layer) (string, error) {
	before, errBefore := YAML(was.Canonical())
	after, errAfter := YAML(next.Canonical())
	_, lines, _ := strings.Cut(string(diff.Diff("active", before, "new", after)), "\n")
	return lines, errors.Join(errBefore, errAfter)
}
