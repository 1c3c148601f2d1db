package constitution

import (
	"slices"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

// Layer holds the rules that a region, user, or project adds to the federation's rules. A layer can only tighten the
// policy: it cannot allow calls, exempt them with labels, replace rules, or declare tools.
type Layer struct {
	Labels map[string][]string // additional patterns for new or existing labels
	Rules  []effect.Rule       // names are prefixed with the layer

	Version2 bool `json:",omitempty"` // the format is version 2
}

// ParseLayer parses a layer, the rules that a region, user or project adds to the federation's, from YAML or JSON. Its
// rules can also refer to inherited, the labels that other layers define. Any error is of type [Problems].
func ParseLayer(data []byte, kind effect.Layer, inherited map[string][]string) (*Layer, error) {
	root, problems := parseYAMLOrJSON(data)
	if len(problems) > 0 {
		return nil, problems.firstErr()
	}

	layer, problems := readLayer(root, kind, inherited)
	if len(problems) > 0 {
		return nil, problems.firstErr()
	}
	return layer, nil
}

// ParseCanonicalLayer parses a layer of additional rules, which must be in the canonical form used in replicated state.
// Any error is of type [Problems].
func ParseCanonicalLayer(value pci.Value, kind effect.Layer) (*Layer, error) {
	layer, problems := readLayer(nodeFromJSON(value), kind, nil)
	if len(problems) == 0 {
		problems = checkCanonical(layer.Canonical(), value)
	}
	if len(problems) > 0 {
		return nil, problems.sortedErr()
	}
	return layer, nil
}

// readLayer converts a parsed document to a layer, the labels and rules that a region, user or project (kind) adds to
// the federation's, and returns any problems. Its rules can refer to its own labels and to the inherited ones. The
// "version" field is optional.
func readLayer(root *node, kind effect.Layer, inherited map[string][]string) (*Layer, Problems) {
	parser := &reader{}
	m := parser.asMapping(root, "")
	if m == nil || (m.get("version") != nil && !parser.checkVersion(root)) {
		return nil, parser.problems
	}

	for _, name := range root.keys {
		if !slices.Contains([]string{"version", "labels", "rules"}, name.text) {
			parser.addProblem(name, truncate(name.text), "not allowed in a %s layer, "+
				"which can contain only labels and rules: everything else belongs in the federation's constitution",
				kind)
		}
	}

	layer := &Layer{Labels: mergeLabels(parser.readLabels(m.get("labels")), nil), Version2: parser.isVersion2}
	layer.Rules = parser.readRules(m.get("rules"), kind, mergeLabels(layer.Labels, inherited))

	// Declare each inherited label that a rule uses, so that the layer stays valid when other layers change.
	for _, rule := range layer.Rules {
		for _, label := range rule.Match.Label {
			if _, listed := layer.Labels[label]; !listed {
				layer.Labels[label] = nil
			}
		}
	}
	if len(layer.Labels) > LabelsMax {
		parser.addProblem(root, "labels", "has %d labels, including those referenced by rules, but the limit is %d",
			len(layer.Labels), LabelsMax)
	}
	return layer, parser.problems
}

// checkAllowedInLayer reports the fields of a rule that are not allowed where the rule is defined: in a project's or a
// person's own rules. Federation and region rules can use all fields.
func (m *mapping) checkAllowedInLayer(rule *effect.Rule, layer effect.Layer) {
	forbid := func(reason string, fields ...string) {
		for _, field := range fields {
			if at := m.get(field); at != nil {
				m.r.addProblem(at, m.fieldPath(field), "not allowed in a %s layer: %s", layer, reason)
			}
		}
	}

	const needsRegion = "only the region can evaluate this, so put the rule in the region's layer"
	switch layer {
	case effect.ProjectLayer:
		forbid("anyone could have written the file, so it can only deny", "ask", "above", "audit")
	case effect.PersonLayer:
		forbid(needsRegion, "above", "within", "audit")
		if rule.ApproverTeam() != "" {
			forbid(needsRegion, "by")
		}
	case effect.FederationLayer, effect.RegionLayer:
	}
}

// Canonical returns the layer as canonical JSON.
func (l *Layer) Canonical() []byte {
	return pci.AppendObject(nil, func(m *pci.Fields) {
		writeLabels(m, l.Labels)
		pci.List(m, "rules", &l.Rules, RulesMax, writeRule)
		m.Int("version", versionNumber(l.Version2))
	})
}

// Digest returns BLAKE3-256("bizra-layer-v1:" ‖ canonical form).
func (l *Layer) Digest() [32]byte {
	return blake3.Sum256(append([]byte("bizra-layer-v1:"), l.Canonical()...))
}

// Stack combines layers of policy, such as the federation's and a region's, into one. The rules are concatenated in
// order. No layer overrides another: a label that several define gets the union of its patterns. Nil layers are
// ignored.
func Stack(layers ...*Layer) *Layer {
	stacked := &Layer{}
	for _, layer := range layers {
		if layer != nil {
			stacked.Labels = mergeLabels(layer.Labels, stacked.Labels)
			stacked.Rules = append(stacked.Rules, layer.Rules...)
		}
	}
	return stacked
}

// Layer returns the constitution's labels and rules as the federation's layer, to which the other layers add.
func (c *Constitution) Layer() *Layer { return &Layer{Labels: c.Labels, Rules: c.Rules} }
