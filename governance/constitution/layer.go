package constitution

import (
	"slices"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

// Layer has the rules that a region, a person or a project adds to the federation's. It can only tighten them: no rule
// allows, no label exempts, and a layer neither replaces a rule nor declares a tool.
type Layer struct {
	Labels map[string][]string // further patterns, also for labels that exist
	Rules  []effect.Rule       // their names begin with the layer
}

// ParseLayer parses a layer in YAML, which includes JSON. Its rules may also name the inherited labels. The error is
// [Problems].
func ParseLayer(data []byte, of effect.Layer, inherited map[string][]string) (*Layer, error) {
	root, problems := parseTree(data)
	if len(problems) > 0 {
		return nil, problems.orNil()
	}

	layer, problems := readLayer(root, of, inherited)
	if len(problems) > 0 {
		return nil, problems.orNil()
	}
	return layer, nil
}

// ParseCanonicalLayer parses the canonical form and accepts no other. The error is [Problems].
func ParseCanonicalLayer(value pci.Value, of effect.Layer) (*Layer, error) {
	layer, problems := readLayer(valueNode(value), of, nil)
	if len(problems) == 0 {
		problems = checkCanonical(layer.Canonical(), value)
	}
	if len(problems) > 0 {
		return nil, problems.orNil()
	}
	return layer, nil
}

func readLayer(root *node, of effect.Layer, inherited map[string][]string) (*Layer, Problems) {
	parser := &reader{}
	m := parser.mapping(root, "")
	if m == nil || (m.get("version") != nil && !parser.knowsVersion(root)) {
		return nil, parser.problems
	}

	for _, name := range root.names {
		if !slices.Contains([]string{"version", "labels", "rules"}, name.text) {
			parser.fault(name, shortened(name.text), "is not allowed in the layer of a %s, which has only labels and "+
				"rules: all else is in the federation's constitution", of)
		}
	}

	layer := &Layer{Labels: addLabels(parser.readLabels(m.get("labels")), nil)}
	layer.Rules = parser.readRules(m.get("rules"), of, addLabels(layer.Labels, inherited))

	// The layer lists the inherited labels that it uses, so that it stays valid whatever happens to other layers.
	for _, rule := range layer.Rules {
		for _, label := range rule.Match.Label {
			if _, listed := layer.Labels[label]; !listed {
				layer.Labels[label] = nil
			}
		}
	}
	if len(layer.Labels) > LabelsMax {
		parser.fault(root, "labels", "has %d with those that the rules name: at most %d", len(layer.Labels), LabelsMax)
	}
	return layer, parser.problems
}

// checkLayer reports the fields of a rule that its layer may not have.
func (m *mapping) checkLayer(rule *effect.Rule, layer effect.Layer) {
	refuse := func(reason string, fields ...string) {
		for _, field := range fields {
			if at := m.get(field); at != nil {
				m.r.fault(at, m.field(field), "is not allowed in the layer of a %s: %s", layer, reason)
			}
		}
	}

	const needsRegion = "the region decides that, so put the rule into the region's layer"
	switch layer {
	case effect.ProjectLayer:
		refuse("anybody may have written the file, so it can only deny", "ask", "above", "trial")
	case effect.PersonLayer:
		refuse(needsRegion, "above", "within", "trial")
		if rule.ApproverTeam() != "" {
			refuse(needsRegion, "by")
		}
	case effect.FederationLayer, effect.RegionLayer:
	}
}

// Canonical returns the layer as canonical JSON.
func (l *Layer) Canonical() []byte {
	return pci.AppendObject(nil, func(m *pci.Fields) {
		writeLabels(m, l.Labels)
		pci.List(m, "rules", &l.Rules, RulesMax, writeRule)
		m.Int("version", new(int64(Version)))
	})
}

// Digest returns BLAKE3-256("bizra-layer-v1:" ‖ canonical form).
func (l *Layer) Digest() [32]byte {
	return blake3.Sum256(append([]byte("bizra-layer-v1:"), l.Canonical()...))
}

// Stack returns the labels and rules of several layers together. It skips nil.
func Stack(layers ...*Layer) *Layer {
	sum := &Layer{}
	for _, layer := range layers {
		if layer != nil {
			sum.Labels = addLabels(layer.Labels, sum.Labels)
			sum.Rules = append(sum.Rules, layer.Rules...)
		}
	}
	return sum
}

// Layer returns the federation's layer.
func (c *Constitution) Layer() *Layer { return &Layer{Labels: c.Labels, Rules: c.Rules} }
