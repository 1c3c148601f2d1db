package api_test

import (
	"bufio"
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSubmit_IndependentLineNeitherDelaysNorRefusesOthers(t *testing.T) {
	slow, quick := envelope(t, map[string]any{"n": "slow"}), envelope(t, map[string]any{"n": "quick"})
	analyzed := make(chan struct{})
	backend := &fakeBackend{submit: func(ctx context.Context, raw [][]byte) ([]api.ProofResult, error) {
		if !bytes.Equal(raw[0], slow) {
			return []api.ProofResult{resultWithReceipt(pci.Success, "quick")}, nil
		}

		select {
		case <-analyzed:
		case <-ctx.Done():
		}
		return nil, &api.UnavailableError{Reason: "too slow", RetryAfter: 7 * time.Second}
	}}
	s, _ := newServer(t, backend, api.Config{Open: true})
	node := httptest.NewServer(s.Handler())
	defer node.Close()

	body := bytes.Join([][]byte{slow, quick}, []byte("\n"))
	request := check.Must(http.NewRequestWithContext(t.Context(), http.MethodPost, node.URL+"/v1/proofs", bytes.NewReader(body)))
	request.Header.Set("Content-Type", wire.MediaNDJSON)
	request.Header.Set(wire.HeaderPrefer, wire.PreferIndependent)
	response, err := node.Client().Do(request)
	check.NoError(t, err)
	defer response.Body.Close()
	check.Equal(t, response.Header.Get(wire.HeaderPreferenceApplied), wire.PreferIndependent)

	lines := bufio.NewReader(response.Body)
	if first := check.Must(lines.ReadString('\n')); !strings.HasPrefix(first, "[1,0,{") || !strings.Contains(first, `"SUCCESS"`) {
		t.Errorf("the first line is %s, want the receipt of the quick proof", first)
	}

	close(analyzed)
	if second := check.Must(lines.ReadString('\n')); !strings.HasPrefix(second, "[0,7,{") || !strings.Contains(second, `"status":503`) {
		t.Errorf("the second line is %s, want the problem of the slow proof", second)
	}
}
