package status_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	failedFinding = "bizra_finding diagnosis-failed fault"
	startupInfo   = "bizra_node_info server v1"
	currentInfo   = "bizra_node_info a-1 v1"
)

// newScraper returns a scraper whose registry has the gauge "other".
func newScraper(read func(context.Context) (*wire.Status, error), other func() float64) *status.Scraper {
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "other"}, other))
	return &status.Scraper{Registry: registry, Status: read, Node: "server", Program: "v1"}
}

func statusWith(findings ...wire.Finding) func(context.Context) (*wire.Status, error) {
	return func(context.Context) (*wire.Status, error) {
		return &wire.Status{Node: "a-1", Program: "v1", Findings: findings}, nil
	}
}

// scrape returns the name and the label values of each series that is 1.
func scrape(s *status.Scraper) (series []string, err error) {
	families, err := s.Gather()
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			words := []string{family.GetName()}
			for _, label := range metric.GetLabel() {
				words = append(words, label.GetValue())
			}
			if metric.GetGauge().GetValue() == 1 {
				series = append(series, strings.Join(words, " "))
			}
		}
	}
	return series, err
}

func TestScraper_ExportsFindings(t *testing.T) {
	silent := func(text string) wire.Finding {
		return wire.Finding{Code: "region-silent", Severity: wire.SeverityWarning, Text: text}
	}
	failed := []string{failedFinding, startupInfo, "other"}

	for name, c := range map[string]struct {
		read func(context.Context) (*wire.Status, error)
		want []string
	}{
		"healthy": {statusWith(), []string{"bizra_finding none ok", currentInfo, "other"}},
		"one series for each kind": {
			statusWith(silent("b"), silent("c"), wire.Finding{Code: "unconfirmed", Severity: wire.SeverityUnknown}),
			[]string{"bizra_finding region-silent warning", "bizra_finding unconfirmed unknown", currentInfo, "other"},
		},
		"error":   {func(context.Context) (*wire.Status, error) { return &wire.Status{}, errors.New("I/O") }, failed},
		"panic":   {func(context.Context) (*wire.Status, error) { panic("bug") }, failed},
		"timeout": {func(ctx context.Context) (*wire.Status, error) { <-ctx.Done(); return nil, ctx.Err() }, failed},
	} {
		synctest.Test(t, func(t *testing.T) {
			got, err := scrape(newScraper(c.read, func() float64 { return 1 }))
			if !slices.Equal(got, c.want) || (err != nil) != slices.Contains(c.want, failedFinding) {
				t.Errorf("%s: got %q, %v; want %q, and an error only after a failure", name, got, err, c.want)
			}
		})
	}
}

func TestScraper_ReportsStuckDiskInTime(t *testing.T) {
	const prometheusTimeout = 10 * time.Second

	for _, stuckIn := range []string{"status", "gauge"} {
		synctest.Test(t, func(t *testing.T) {
			repaired := make(chan struct{})
			reads := make(chan struct{}, 10)
			readDisk := func(reader string) {
				if reader == stuckIn {
					reads <- struct{}{}
					<-repaired
				}
			}
			scraper := newScraper(
				func(ctx context.Context) (*wire.Status, error) { readDisk("status"); return statusWith()(ctx) },
				func() float64 { readDisk("gauge"); return 1 })

			for range 3 {
				began := time.Now()
				got, err := scrape(scraper)
				took := time.Since(began)
				if !slices.Equal(got, []string{failedFinding, startupInfo}) || err == nil || took >= prometheusTimeout {
					t.Errorf("with a stuck %s, got %q, %v after %v; want the failure in time", stuckIn, got, err, took)
				}
			}
			if len(reads) != 1 {
				t.Errorf("with a stuck %s, %d reads are waiting, want 1", stuckIn, len(reads))
			}

			close(repaired)
			synctest.Wait()
			if got, err := scrape(scraper); err != nil || !slices.Contains(got, "bizra_finding none ok") {
				t.Errorf("after the %s has returned, got %q, %v; want a healthy node", stuckIn, got, err)
			}
		})
	}
}
