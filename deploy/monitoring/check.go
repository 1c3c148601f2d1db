package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/api"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/promql/parser"
)

// checker runs queries on a Prometheus.
type checker struct {
	api v1.API
	now time.Time
}

// checkQueries fails if a query of a panel or an alert names a metric or a label that no node exports, or if a panel
// would be empty. The Prometheus must scrape regions that did some work, and must have loaded the alert rules.
func checkQueries(ctx context.Context, url string, out io.Writer) error {
	client, err := api.NewClient(api.Config{Address: url})
	if err != nil {
		return err
	}

	check := checker{v1.NewAPI(client), time.Now()}
	var faults []error
	fault := func(where string, err error) {
		if err != nil {
			faults = append(faults, fmt.Errorf("%s: %w", where, err))
		}
	}

	queries := 0
	for _, b := range boards() {
		for _, p := range b.panels {
			for _, q := range p.queries {
				queries++
				fault(b.title+", "+p.title, check.panel(ctx, q))
			}
		}
	}

	rules, err := check.api.Rules(ctx)
	if err != nil {
		return fmt.Errorf("get the rules: %w", err)
	}

	alerts := 0
	for _, g := range rules.Groups {
		for _, r := range g.Rules {
			if a, ok := r.(v1.AlertingRule); ok {
				alerts++
				fault("alert "+a.Name, check.selectors(ctx, a.Query))
			}
		}
	}

	if alerts == 0 {
		fault("alerts", errors.New("this Prometheus has loaded none; add alerts.yaml to its rule_files"))
	}

	fmt.Fprintf(out, "%d queries of dashboards and %d alerts, %d faults\n", queries, alerts, len(faults))
	return errors.Join(faults...)
}

// panel checks that a query returns something, with the labels that its legend names.
func (c checker) panel(ctx context.Context, q query) error {
	expr := strings.NewReplacer("$region", ".*", "$__rate_interval", "1m", "$__range", "5m").Replace(q.expr)
	if err := c.selectors(ctx, expr); err != nil {
		return err
	}

	result, _, err := c.api.Query(ctx, expr, c.now)
	if err != nil {
		return err
	}

	series, ok := result.(model.Vector)
	if !ok || !slices.ContainsFunc(series, func(s *model.Sample) bool { return !math.IsNaN(float64(s.Value)) }) {
		return fmt.Errorf("no data for %s", expr)
	}

	for _, match := range regexp.MustCompile(`{{(\w+)}}`).FindAllStringSubmatch(q.legend, -1) {
		if _, ok := series[0].Metric[model.LabelName(match[1])]; !ok {
			return fmt.Errorf("the legend names %s, which the result %v lacks", match[1], series[0].Metric)
		}
	}

	return nil
}

// selectors checks that each selector of a query finds series with the labels that the query needs. Both sides of a
// join need its labels. In an aggregation, one selector with the label is enough, because group_left can copy it.
func (c checker) selectors(ctx context.Context, expr string) error {
	tree, err := parser.NewParser(parser.Options{}).ParseExpr(expr)
	if err != nil {
		return err
	}

	var faults []error
	isExported := map[groupLabel]bool{}
	parser.Inspect(tree, func(n parser.Node, path []parser.Node) error {
		s, ok := n.(*parser.VectorSelector)

		// Prometheus and bizra-lake export these, not a node.
		if !ok || s.Name == "ALERTS" || strings.Contains(s.String(), "lake") {
			return nil
		}

		plain := parser.VectorSelector{Name: s.Name, LabelMatchers: s.LabelMatchers}
		if s.Name == "bizra_finding" { // a healthy region has none of the codes that a query selects
			plain.LabelMatchers = nil
		}

		series, _, err := c.api.Series(ctx, []string{plain.String()}, c.now.Add(-time.Hour), c.now)
		switch {
		case err != nil:
			faults = append(faults, err)
		case len(series) == 0:
			faults = append(faults, fmt.Errorf("no node exports %s", plain.String()))
		default:
			for _, group := range groupLabels(path) {
				if !isExported[group] {
					_, isExported[group] = series[0][model.LabelName(group.label)]
				}
			}
			for _, label := range joinLabels(path) {
				if _, ok := series[0][model.LabelName(label)]; !ok {
					faults = append(faults, fmt.Errorf("%s has no label %s", plain.String(), label))
				}
			}
		}

		return nil
	})

	for group, ok := range isExported {
		if !ok {
			faults = append(faults, fmt.Errorf("no series in %s has the label %s", group.aggregation, group.label))
		}
	}

	return errors.Join(faults...)
}

// groupLabel is one label in the "by" clause of an aggregation.
type groupLabel struct {
	aggregation *parser.AggregateExpr
	label       string
}

// groupLabels returns the labels in the "by" clauses of the aggregations that contain a selector.
func groupLabels(path []parser.Node) (labels []groupLabel) {
	for _, n := range path {
		if n, ok := n.(*parser.AggregateExpr); ok && !n.Without {
			for _, label := range n.Grouping {
				labels = append(labels, groupLabel{n, label})
			}
		}
	}
	return labels
}

// joinLabels returns the labels by which the binary operations around a selector join.
func joinLabels(path []parser.Node) (labels []string) {
	for _, n := range path {
		if n, ok := n.(*parser.BinaryExpr); ok && n.VectorMatching != nil && n.VectorMatching.On {
			labels = append(labels, n.VectorMatching.MatchingLabels...)
		}
	}
	return labels
}
