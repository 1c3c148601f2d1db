package repo

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/bizra/bizra/test/kit/manual"
)

// TestRulesDocument compares docs/reference/rules.md with the default constitution.
func TestRulesDocument(t *testing.T) {
	const page = repository + "/docs/reference/rules.md"
	source := read(t, repository, "governance/constitution/default.yaml")
	var constitution struct{ Rules []yaml.Node }
	if err := yaml.Unmarshal([]byte(source), &constitution); err != nil {
		t.Fatal(err)
	}

	var rules strings.Builder
	for _, rule := range constitution.Rules {
		// A comment begins a group of rules. Its first words are the title.
		if rule.HeadComment != "" {
			title := regexp.MustCompile(`\w[^.:]*`).FindString(rule.HeadComment)
			fmt.Fprintf(&rules, "\n## %s\n\n%s", title, manual.Header("rule", "message", "definition"))
		}
		rules.WriteString(ruleRow(t, &rule))
	}
	manual.CheckPart(t, page, "rules", rules.String())

	settings := regexp.MustCompile(`(?ms)^(version:.*?\n)rules:`).FindStringSubmatch(source)
	if settings == nil {
		t.Fatal("default.yaml has no settings between its version and its rules")
	}
	manual.CheckPart(t, page, "settings", "```yaml\n"+settings[1]+"```\n")
}

func ruleRow(t *testing.T, node *yaml.Node) string {
	t.Helper()
	var rule struct {
		Name, Message string
		Definition    map[string]yaml.Node `yaml:",inline"`
	}
	if err := node.Decode(&rule); err != nil {
		t.Fatal(err)
	}

	definition, err := yaml.Marshal(rule.Definition)
	if err != nil {
		t.Fatal(err)
	}
	return manual.Row("`"+rule.Name+"`", rule.Message, "`"+strings.TrimSpace(string(definition))+"`")
}

// TestMetricsDocument compares docs/reference/metrics.md with the code. It reads the source, because no single process
// has all metrics. TestMetrics_MatchAlertsAndReference in package node checks the page against running nodes.
func TestMetricsDocument(t *testing.T) {
	metrics := map[string]metric{}
	for _, path := range files(t, repository, `^(agent|cmd/bizra/internal/service|consensus|gossip|node|p2p|sdk/go/connect|storage)/.*\.go$`) {
		source := read(t, repository, path)
		hasMetrics := strings.Contains(source, `/instrument"`) || strings.Contains(source, `/prometheus"`)
		if !hasMetrics || strings.HasSuffix(path, "_test.go") {
			continue
		}

		file, err := parser.ParseFile(token.NewFileSet(), path, source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		findMetrics(file, metrics)
	}

	var page strings.Builder
	previous := ""
	for _, name := range slices.Sorted(maps.Keys(metrics)) {
		if group := strings.Split(name, "_")[1]; group != previous {
			fmt.Fprintf(&page, "\n## bizra_%s\n\n%s", group, manual.Header("metric", "type", "meaning"))
			previous = group
		}
		page.WriteString(metrics[name].row(name))
	}
	manual.CheckPart(t, repository+"/docs/reference/metrics.md", "metrics", page.String())
}

type metric struct {
	constructor, help string
	labels            []string
}

func (m metric) row(name string) string {
	kind := "gauge"
	switch {
	case strings.Contains(m.constructor, "Histogram"):
		kind = "histogram"
	case strings.HasSuffix(name, "_total"):
		kind = "counter"
	}

	if len(m.labels) > 0 {
		m.help += " Labels: `" + strings.Join(m.labels, "`, `") + "`."
	}
	return manual.Row("`"+name+"`", kind, m.help)
}

// findMetrics adds the metrics that a file creates. A constructor takes a name, a help text and labels, in this order.
// A short name gets the prefix that the file has named last.
func findMetrics(file *ast.File, metrics map[string]metric) {
	constructors := regexp.MustCompile(`^((New)?(Counter|Gauge|Histogram|Desc)(Vec|Func)?s?|Flag|gauge|desc)$`)
	prefix := "bizra"
	var visit func(node ast.Node) bool
	visit = func(node ast.Node) bool {
		name, values := namedStrings(node, visit)
		switch {
		case len(values) == 0:
		case slices.Contains([]string{"New", "BuildFQName", "metricsPrefix"}, name):
			if strings.HasPrefix(values[0], "bizra") {
				prefix = strings.Join(values, "_")
			}
		case constructors.MatchString(name) && len(values) >= 2:
			if !strings.HasPrefix(values[0], "bizra_") {
				values[0] = prefix + "_" + values[0]
			}
			if name == "GaugeFuncs" {
				values = values[:3] // the rest are the values of its one label
			}
			metrics[values[0]] = metric{constructor: name, help: values[1], labels: values[2:]}
		}
		return true
	}
	ast.Inspect(file, visit)
}

// namedStrings returns the name of a constant or of a called function, and the strings that it gets. It first visits
// the receiver of a method, which may set the prefix.
func namedStrings(node ast.Node, visit func(ast.Node) bool) (name string, values []string) {
	switch node := node.(type) {
	case *ast.ValueSpec:
		return node.Names[0].Name, literals(node.Values...)
	case *ast.CallExpr:
		if method, ok := node.Fun.(*ast.SelectorExpr); ok {
			visit(method.X)
			return method.Sel.Name, literals(node.Args...)
		}
		if function, ok := node.Fun.(*ast.Ident); ok {
			return function.Name, literals(node.Args...)
		}
	}
	return "", nil
}

// literals returns the strings that are written out in expressions, also in sums, structs and lists.
func literals(expressions ...ast.Expr) (values []string) {
	for _, expression := range expressions {
		switch e := expression.(type) {
		case *ast.BasicLit:
			if text, err := strconv.Unquote(e.Value); err == nil {
				values = append(values, text)
			}
		case *ast.BinaryExpr:
			values = append(values, strings.Join(literals(e.X, e.Y), ""))
		case *ast.KeyValueExpr:
			values = append(values, literals(e.Value)...)
		case *ast.CompositeLit:
			values = append(values, literals(e.Elts...)...)
		}
	}
	return values
}
