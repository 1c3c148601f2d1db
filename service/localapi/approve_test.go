package localapi

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/settings"
)

// TestApproveWithoutTheService: the person learns what to do, in one line.
func TestApproveWithoutTheService(t *testing.T) {
	h := &govern.Governor{Home: &settings.Home{Settings: &settings.Settings{Config: settings.Config{Nodes: []string{"unix://" + t.TempDir() + "/node.sock"}}}}}
	_, err := reachRegion(t.Context(), h, h.Connect(client.Config{RetriesMax: -1}))
	if err == nil || !strings.HasSuffix(err.Error(), "run `bizra up`") || strings.Contains(err.Error(), "\n") {
		t.Errorf("a person is told %q, want one line that ends with: run `bizra up`", err)
	}
}
