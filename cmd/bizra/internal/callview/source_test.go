package callview

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/sdk/wire"
)

func TestWithoutALeaderCallsAreReadFromTheNode(t *testing.T) {
	var consistency atomic.Value
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/policy":
			w.Header().Set("Retry-After", "3600") // ends the retries
			w.WriteHeader(http.StatusServiceUnavailable)
		case "/v1/status":
			w.Header().Set("Content-Type", wire.MediaJSON)
			fmt.Fprint(w, `{"region":"eu","reason_code":"no-leader","reason":"waiting for 12D3KooW"}`)
		default:
			consistency.Store(r.URL.Query().Get("consistency"))
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer node.Close()

	opts := &SourceOptions{}
	opts.Nodes = []string{node.URL}
	cmd := &cobra.Command{}
	cmd.SetContext(t.Context())
	err := opts.WithCalls(func(cmd *cobra.Command, from Source, _ []string) error {
		region, err := opts.RegionOf(cmd, from)
		if err == nil {
			_, _ = region.Entry(cmd.Context(), "7", "") // the node has none
		}
		return err
	})(cmd, nil)

	if text := fmt.Sprint(err); !strings.Contains(text, "region eu has no leader;") || strings.Contains(text, "/v1/") {
		t.Errorf("got %q, want only that the region has no leader", text)
	}
	if got := consistency.Load(); got != "stale" {
		t.Errorf("the entry was read with consistency %q, want stale", got)
	}
}
