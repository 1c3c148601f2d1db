package ui

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
)

// layerView has the rules of one layer, with the calls that each has decided.
type layerView struct {
	Layer        effect.Layer
	Title, About string
	Empty        string // what to say if it has no rules; with "", an empty layer is left out
	Rules        []*tally
	Quiet        []*tally // rules without a call; they are folded away
}

// unfoldedRulesMax is the size up to which a layer also shows its rules without calls at once.
const unfoldedRulesMax = 12

// layersOf sorts rules into their layers, and returns the names that match no active rule. The layers of persons and
// projects are files on their machines, so their rules may be known only from the calls that they have decided.
func layersOf(rules []*tally) (layers []*layerView, others []*tally) {
	layers = []*layerView{
		{Layer: effect.FederationLayer, Title: "Federation", About: "the constitution, shared by all regions"},
		{
			Layer: effect.RegionLayer,
			Title: "Region",
			About: "managed by the region’s own operators",
			Empty: "This region has no rules of its own. To add some, see `bizra constitution apply --help`.",
		},
		{Layer: effect.PersonLayer, Title: "User", About: "~/.bizra/rules.yaml on the agent’s machine"},
		{Layer: effect.ProjectLayer, Title: "Project", About: "bizra.yaml in a project; only rules that matched"},
	}

	for _, rule := range rules {
		of, _ := effect.SplitName(rule.Name)
		at := slices.IndexFunc(layers, func(l *layerView) bool { return l.Layer == of })

		// An agent can make up any number of names, so only the active rules have no limit.
		switch {
		case rule.Rule != nil, rule.isLocal() && len(layers[at].Rules) < rowsMax:
			layers[at].Rules = append(layers[at].Rules, rule)
		case len(others) < rowsMax:
			others = append(others, rule)
		}
	}

	for _, layer := range layers {
		layer.collapseQuietRules()
	}
	return layers, others
}

// collapseQuietRules moves the rules without calls of a long layer to Quiet. They are the last ones.
func (l *layerView) collapseQuietRules() {
	first := slices.IndexFunc(l.Rules, func(t *tally) bool { return t.Listed == 0 && t.Decided() == series{} })
	if first >= 0 && len(l.Rules) > unfoldedRulesMax {
		l.Quiet = l.Rules[first:]
		l.Rules = l.Rules[:first]
	}
}

// isLocal reports whether the name is that of a rule which only an agent's machine has.
func (t *tally) isLocal() bool {
	layer, _ := effect.SplitName(t.Name)
	return layer == effect.PersonLayer || layer == effect.ProjectLayer
}

// Terms returns what the rule selects, in the words of its file.
func (t *tally) Terms() (terms []string) {
	add := func(name, value string) {
		if value != "" {
			terms = append(terms, name+": "+value)
		}
	}

	match := &t.Rule.Match
	add("who", joinValues(match.Who))
	add("unless_who", joinValues(match.UnlessWho))
	add("tool", joinValues(match.Tool))
	add("unless_tool", joinValues(match.UnlessTool))
	add("does", joinValues(match.Does))
	add("what", joinValues(match.What))
	add("where", joinValues(match.Where))
	add("label", joinValues(match.Label))
	add("origin", string(match.TargetOrigin))
	if match.Whole {
		add("whole", "true")
	}
	if match.Lost {
		add("lost", "true")
	}

	add("when", t.Rule.When.Text)
	if limit := t.Rule.Above; limit.IsSet() {
		counted := "calls"
		if limit.Sum != "" {
			counted = "in " + limit.Sum
		}
		add("each", strings.Join(limit.EachNames(), ", "))
		add("across", string(limit.Across))
		add("above", fmt.Sprintf("%s %s per %s", effect.FormatAmount(limit.Most), counted, limit.Per))
	}
	return terms
}

// Within returns how long a call waits under the rule, or "" for the default.
func (t *tally) Within() string {
	if t.Rule.WithinMillis == 0 {
		return ""
	}
	return format.Duration(time.Duration(t.Rule.WithinMillis) * time.Millisecond)
}

func joinValues[T ~string](values []T) string {
	texts := make([]string, len(values))
	for i, value := range values {
		texts[i] = string(value)
	}
	return strings.Join(texts, ", ")
}
