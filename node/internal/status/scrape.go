package status

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"golang.org/x/sync/singleflight"

	"github.com/bizra/bizra/sdk/wire"
)

const (
	diagnosisTimeout = 5 * time.Second // for the requests to other nodes
	scrapeTimeout    = 8 * time.Second // by default, Prometheus waits for 10 s

	codeDiagnosisFailed = "diagnosis-failed" // the node cannot produce its status
	codeNone            = "none"
)

// Scraper gathers what /metrics serves: the node's metrics and the findings of its status. The findings are not in the
// registry, because they cost a request to each voter, and the node also gathers the registry for its own charts. All
// exported fields are required. It is safe for concurrent use.
type Scraper struct {
	Registry prometheus.Gatherer
	Status   func(context.Context) (*wire.Status, error) // with findings
	// Node and Program are the node's name and version for when there is no status.
	Node, Program string

	running singleflight.Group
}

// Gather implements [prometheus.Gatherer]. It returns within scrapeTimeout. If the status fails or takes too long, the
// result has a finding that says so, together with an error.
func (s *Scraper) Gather() ([]*dto.MetricFamily, error) {
	// Nothing interrupts a read from a stuck disk. Later scrapes wait for the same read, so that they don't pile up.
	gathered := s.running.DoChan("", func() (any, error) {
		status, statusErr := s.diagnose()
		families, err := prometheus.Gatherers{exportStatus(status), s.Registry}.Gather()
		return families, errors.Join(statusErr, err)
	})

	select {
	case result := <-gathered:
		families, _ := result.Val.([]*dto.MetricFamily)
		return families, result.Err
	case <-time.After(scrapeTimeout):
		families, err := exportStatus(s.failedStatus()).Gather()
		return families, errors.Join(fmt.Errorf("gather the metrics: timed out after %v", scrapeTimeout), err)
	}
}

// diagnose returns the node's status. After an error, that is [Scraper.failedStatus].
func (s *Scraper) diagnose() (status *wire.Status, err error) {
	// The HTTP server does not recover this goroutine, so a bug in one check would stop every node that is scraped.
	defer func() {
		if p := recover(); p != nil {
			status = s.failedStatus()
			err = fmt.Errorf("diagnose the node: panic: %v", p)
		}
	}()

	ctx, cancel := context.WithTimeout(context.Background(), diagnosisTimeout)
	defer cancel()

	if status, err = s.Status(ctx); err != nil {
		return s.failedStatus(), fmt.Errorf("diagnose the node: %w", err)
	}
	return status, nil
}

// failedStatus stands in for a status that the node could not produce, which must not look like good health.
func (s *Scraper) failedStatus() *wire.Status {
	failed := wire.Finding{Code: codeDiagnosisFailed, Severity: wire.SeverityFault}
	return &wire.Status{Node: s.Node, Program: s.Program, Findings: []wire.Finding{failed}}
}

// exportStatus returns the metrics of a status. Codes and severities are constants, so the series are few, and name
// no agent or address.
func exportStatus(status *wire.Status) prometheus.Gatherer {
	info := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "bizra_node_info",
		Help: "Always 1, with the node's name and the version of its binary.",
	}, []string{"node", "version"})
	info.WithLabelValues(status.Node, status.Program).Set(1)

	findings := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "bizra_finding",
		Help: "1 for each kind of finding in this node's status. A healthy node has the code none and the severity ok.",
	}, []string{"code", "severity"})
	for _, found := range status.Findings {
		findings.WithLabelValues(found.Code, string(found.Severity)).Set(1)
	}
	if len(status.Findings) == 0 {
		findings.WithLabelValues(codeNone, string(wire.SeverityOK)).Set(1)
	}

	registry := prometheus.NewRegistry()
	registry.MustRegister(info, findings)
	return registry
}
