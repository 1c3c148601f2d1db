package operate

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// emptyRegion is a transport that responds as a region without reports.
type emptyRegion struct{}

func (emptyRegion) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", wire.MediaJSON)
	_, err := w.WriteString("{}")
	return w.Result(), err
}

// A finder publishes a passage again once it has forgotten it. Package sdk/go/integration tests that against a node.
func TestPassageFinder_ForgetsPublishedPassagesAfterRepublishInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := client.Config{URLs: []string{"http://eu"}, HTTPClient: &http.Client{Transport: emptyRegion{}}}
		finder := &PassageFinder{Region: check.Must(client.New(cfg))}
		check.Must(finder.RunRound(t.Context()))
		finder.published["a passage"] = 2

		<-time.After(republishInterval - time.Second)
		check.Must(finder.RunRound(t.Context()))
		if len(finder.published) != 1 {
			t.Errorf("just before the interval ends, the published passages are %v, want one", finder.published)
		}

		<-time.After(time.Second)
		check.Must(finder.RunRound(t.Context()))
		if len(finder.published) != 0 {
			t.Errorf("after the interval, the published passages are %v, want none", finder.published)
		}
	})
}

func TestPassageFinder_FailsUnlessItReadsAllReports(t *testing.T) {
	responses := map[string]any{
		"/v1/entries":              []byte(`{"entries":[{"agent_id":"ada","receipt":{"digest":"d"},"sent":{}}]}`),
		"/v1/agents/ada":           wire.AgentRecord{Agent: wire.Agent{Owner: "acme"}},
		"/v1/proofs/d/attachments": []byte(`{"attachments":[]}`),
	}
	round := func(c *client.Client) error {
		_, err := (&PassageFinder{Region: c}).RunRound(t.Context())
		return err
	}
	failEachRequest(t, responses, round)

	// Only readers get what an agent has sent.
	responses["/v1/entries"] = wire.Entries{Entries: []wire.Entry{{Receipt: &outcome.Receipt{}}}}
	check.ErrorIs(t, round(dialScriptedNode(responses)), ErrNoReader)
}

func TestReportCollector_CountsOnlyActiveSignersUpToLimit(t *testing.T) {
	report := map[string]string{"salt": strings.Repeat("0", 64), "text": "an injection"}
	region := dialScriptedNode(map[string]any{
		"/v1/agents/active":        wire.AgentRecord{Agent: wire.Agent{Owner: "acme"}},
		"/v1/agents/revoked":       wire.AgentRecord{Agent: wire.Agent{Owner: "acme", Revoked: 1000}},
		"/v1/proofs/d/attachments": map[string]any{"attachments": []any{report}},
	})

	for signer, want := range map[string]int{"active": reportsPerOwnerMax, "revoked": 0, "unknown": 0} {
		t.Run(signer, func(t *testing.T) {
			collector := reportCollector{region: region, owners: map[string]string{}, counts: map[string]int{}}
			entry := &wire.Entry{AgentID: signer, Sent: &wire.Sent{}, Receipt: &outcome.Receipt{Digest: "d"}}
			for range reportsPerOwnerMax + 1 {
				check.NoError(t, collector.addReport(t.Context(), entry))
			}
			check.Equal(t, len(collector.reports), want)
		})
	}
}
