package main

import (
	"encoding/json"
	"fmt"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/stat"
	"github.com/grafana/grafana-foundation-sdk/go/table"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
)

// Sizes of panels on Grafana's grid, which has 24 columns.
const (
	columns     = 24
	statHeight  = 5
	graphHeight = 8
)

// file returns the path of the dashboard from the folder of this program.
func (b board) file() string { return "dashboards/" + b.name + ".json" }

// render returns the dashboard as Grafana's JSON.
func (b board) render() ([]byte, error) {
	//nolint:staticcheck // Grafana reads the newer format only since version 12
	builder := dashboard.NewDashboardBuilder(b.title)
	builder.Uid("bizra-"+b.name).Description(b.about).Tags([]string{"bizra"}).
		Refresh("30s").Time("now-6h", "now").Timezone(common.TimeZoneBrowser).
		Tooltip(dashboard.DashboardCursorSyncCrosshair).
		Link(dashboard.NewDashboardLinkBuilder("bizra").Type(dashboard.DashboardLinkTypeDashboards).
			Tags([]string{"bizra"}).KeepTime(true).IncludeVars(true)).
		WithVariable(dashboard.NewDatasourceVariableBuilder("source").Label("Prometheus").Type("prometheus")).
		WithVariable(regions())

	numbers := uint32(0)
	for _, p := range b.panels {
		if p.now {
			numbers++
		}
	}

	for i, p := range b.panels {
		id := uint32(i + 1)
		switch {
		case p.now:
			builder.WithPanel(p.number(columns / numbers).Id(id))
		case p.columns != nil && i == 0:
			builder.WithPanel(p.table(columns).Id(id))
		case p.columns != nil:
			builder.WithPanel(p.table(columns / 2).Id(id))
		default:
			builder.WithPanel(p.graph().Id(id))
		}
	}

	built, err := builder.Build()
	if err != nil {
		return nil, fmt.Errorf("dashboard %s: %w", b.name, err)
	}

	text, err := json.MarshalIndent(built, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("dashboard %s: %w", b.name, err)
	}
	return append(text, '\n'), nil
}

// regions returns the variable that selects regions. A Prometheus without the label region shows all nodes.
func regions() *dashboard.QueryVariableBuilder {
	all := dashboard.VariableOption{
		Text:  dashboard.StringOrArrayOfString{String: cog.ToPtr("All")},
		Value: dashboard.StringOrArrayOfString{String: cog.ToPtr("$__all")},
	}
	return dashboard.NewQueryVariableBuilder("region").Label("Region").Datasource(source()).
		Query(dashboard.StringOrMap{String: cog.ToPtr("label_values(bizra_node_ready, region)")}).
		Refresh(dashboard.VariableRefreshOnTimeRangeChanged).Sort(dashboard.VariableSortAlphabeticalAsc).
		Multi(true).IncludeAll(true).AllValue(".*").Current(all)
}

func source() common.DataSourceRef {
	return common.DataSourceRef{Type: cog.ToPtr("prometheus"), Uid: cog.ToPtr("${source}")}
}

func (p panel) number(width uint32) *stat.PanelBuilder {
	b := stat.NewPanelBuilder().Title(p.title).Description(p.question).Datasource(source()).Unit(p.unit).
		Thresholds(p.thresholds()).
		Height(statHeight).Span(width).Orientation(common.VizOrientationAuto).GraphMode(common.BigValueGraphModeNone).
		ReduceOptions(common.NewReduceDataOptionsBuilder().Calcs([]string{"lastNotNull"}))
	for i, q := range p.queries {
		b.WithTarget(prometheus.NewDataqueryBuilder().RefId(string(rune('A' + i))).
			Expr(q.expr).LegendFormat(q.legend).Instant())
	}
	return b
}

// table shows a row for each series of the panel's only query.
func (p panel) table(width uint32) *table.PanelBuilder {
	onlyColumns := dashboard.DataTransformerConfig{
		Id:      "filterFieldsByName",
		Options: map[string]any{"include": map[string]any{"names": p.columns}},
	}
	return table.NewPanelBuilder().Title(p.title).Description(p.question).Datasource(source()).
		Height(graphHeight).Span(width).WithTransformation(onlyColumns).
		Footer(common.NewTableFooterOptionsBuilder().Show(false).Reducer([]string{})).
		WithTarget(prometheus.NewDataqueryBuilder().RefId("A").
			Expr(p.queries[0].expr).Format(prometheus.PromQueryFormatTable).Instant())
}

func (p panel) graph() *timeseries.PanelBuilder {
	b := timeseries.NewPanelBuilder().Title(p.title).Description(p.question).Datasource(source()).Unit(p.unit).
		Thresholds(p.thresholds()).
		Height(graphHeight).Span(columns / 2).
		Legend(common.NewVizLegendOptionsBuilder().ShowLegend(true).DisplayMode(common.LegendDisplayModeList).
			Placement(common.LegendPlacementBottom))
	if p.score {
		b.Max(1).AxisSoftMin(0.8)
	} else {
		b.Min(0)
	}

	if len(p.limits) > 0 {
		b.ThresholdsStyle(common.NewGraphThresholdsStyleConfigBuilder().Mode(common.GraphThresholdsStyleModeDashed))
	}

	for i, q := range p.queries {
		b.WithTarget(prometheus.NewDataqueryBuilder().RefId(string(rune('A' + i))).
			Expr(q.expr).LegendFormat(q.legend).Range())
	}
	return b
}

func (p panel) thresholds() *dashboard.ThresholdsConfigBuilder {
	first := "green"
	if len(p.limits) > 0 && p.limits[0].color == first {
		first = "red"
	}
	steps := []dashboard.Threshold{{Color: first}}
	for _, l := range p.limits {
		steps = append(steps, dashboard.Threshold{Value: cog.ToPtr(l.from), Color: l.color})
	}
	return dashboard.NewThresholdsConfigBuilder().Mode(dashboard.ThresholdsModeAbsolute).Steps(steps)
}
