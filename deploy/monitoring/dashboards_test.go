package main

import (
	"bytes"
	"os"
	"testing"

	"github.com/grafana/grafana-foundation-sdk/go/cog/plugins"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
)

func TestDashboards_AreUpToDate(t *testing.T) {
	plugins.RegisterDefaultPlugins()
	for _, b := range boards() {
		text, err := b.render()
		if err != nil {
			t.Fatal(err)
		}

		committed, err := os.ReadFile(b.file())
		if err != nil || !bytes.Equal(committed, text) {
			t.Errorf("%s is out of date (%v); run: go -C deploy/monitoring run .", b.file(), err)
		}

		var read dashboard.Dashboard //nolint:staticcheck // see render

		// The SDK returns an empty error on success.
		if err := read.UnmarshalJSONStrict(text); err != nil && err.Error() != "" {
			t.Errorf("%s is no dashboard: %v", b.file(), err)
		}
		if err := read.Validate(); err != nil || len(read.Panels) != len(b.panels) {
			t.Errorf("%s has %d panels of %d: %v", b.file(), len(read.Panels), len(b.panels), err)
		}

		for _, p := range b.panels {
			if p.question == "" || p.unit == "" || len(p.queries) == 0 {
				t.Errorf("%s, %s: a panel needs a question, a unit and a query", b.title, p.title)
			}
		}
	}
}
