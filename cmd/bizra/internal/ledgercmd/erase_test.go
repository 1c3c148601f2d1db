package ledgercmd

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCheckAgent_SuggestsRecordingOnlyIfNotFound(t *testing.T) {
	for status, want := range map[int]bool{http.StatusNotFound: true, http.StatusUnauthorized: false} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", wire.MediaProblem)
			w.WriteHeader(status)
			_ = json.NewEncoder(w).Encode(wire.Problem{Status: status, Title: http.StatusText(status)})
		}))
		t.Cleanup(node.Close)

		region, err := client.New(client.Config{URLs: []string{node.URL}})
		check.NoError(t, err)

		cmd := newCmdErase()
		cmd.SetContext(t.Context())
		err = (&eraseOptions{agent: "bot"}).checkAgent(cmd, region)
		if err == nil || strings.Contains(err.Error(), "--record-unknown") != want {
			t.Errorf("after HTTP %d, the error is %v; want that it suggests --record-unknown: %t", status, err, want)
		}
	}
}
