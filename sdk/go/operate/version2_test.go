package operate

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// operatorWithVersions returns an operator of region a, whose node has heard from region b only after two requests.
func operatorWithVersions(t *testing.T, active, reported int64) *Operator {
	t.Helper()
	reports := make(chan int64, 3)
	reports <- 0
	reports <- 0
	reports <- reported
	close(reports)

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		var status wire.Status
		status.Region = "a"
		status.StateVersion = outcome.StateVersionStatus{Active: active, Regions: map[string]int64{"b": <-reports}}
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(status); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(server.Close)

	region := check.Must(client.New(client.Config{URLs: []string{server.URL}}))
	t.Cleanup(region.Close)
	return &Operator{Client: region}
}

func TestCheckVersion2_WaitsForReports(t *testing.T) {
	check.NoError(t, operatorWithVersions(t, 5, 5).CheckVersion2(t.Context()))
	wantError(t, operatorWithVersions(t, 5, 4).CheckVersion2(t.Context()), "upgrade every voter of region b")
}

func TestCheckVersion2_SkipsOnlyUpgradedRegions(t *testing.T) {
	operator := operatorWithVersions(t, 5, 0)
	operator.Upgraded = []string{"b"}
	check.NoError(t, operator.CheckVersion2(t.Context()))

	operator = operatorWithVersions(t, 5, 4)
	operator.Upgraded = []string{"a", "c"}
	wantError(t, operator.CheckVersion2(t.Context()), "upgrade every voter of region b")
}
