package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// TestToAPIError checks how the API reports each error of the node's parts. A request that can be retried must not look
// like a fault of the node.
func TestToAPIError(t *testing.T) {
	for _, err := range []error{
		region.ErrNotCommitted, region.ErrUnknownOutcome, region.ErrNotLeader, region.ErrNotBootstrapped,
		region.ErrClockOff,
		region.ErrClosed, region.ErrFailed, fsm.ErrNoState, readindex.ErrNoLeader, voters.ErrRemoved,
	} {
		var unavailable *api.UnavailableError
		if got := toAPIError(fmt.Errorf("deep: %w", err)); !errors.As(got, &unavailable) || unavailable.Reason == "" {
			t.Errorf("%v became %v", err, got)
		}
	}

	var overloaded *api.OverloadedError
	if got := toAPIError(fmt.Errorf("deep: %w", &region.OverloadedError{RetryAfter: 2})); !errors.As(got, &overloaded) || overloaded.RetryAfter != 2 {
		t.Errorf("an overload became %v", got)
	}

	var unavailable *api.UnavailableError
	if got := toAPIError(&region.OverloadedError{Cause: region.ErrDiskLow, RetryAfter: 2}); !errors.As(got, &unavailable) || unavailable.RetryAfter != 2 {
		t.Errorf("a full disk became %v", got)
	}
	if got := toAPIError(submit.ErrTooLarge); pci.CodeOf(got) != pci.RejectSchema {
		t.Errorf("too large became %v", got)
	}
	if got := toAPIError(context.Canceled); !errors.Is(got, context.Canceled) {
		t.Errorf("a context's end became %v", got)
	}
}

// TestBackend_EmptyLedgerIsUnavailable: before the first entry, a read gets 503, so that the client tries again.
func TestBackend_EmptyLedgerIsUnavailable(t *testing.T) {
	check.E2E(t)

	n, err := Start(t.Context(), Config{
		DataDir: fsmtest.New(1, 3).DataDir(t, "a", 0),
		Listen:  []string{"/ip4/127.0.0.1/tcp/0"},
		HTTP:    HTTPInMemory,
		API:     api.Config{Open: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}()

	if !check.Within(check.Patience, func() bool { return n.Read(func(*fsm.View) error { return nil }) == nil }) {
		t.Fatal("the node does not open its state")
	}

	get := func(path string, want int) {
		t.Helper()
		w := httptest.NewRecorder()
		n.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost"+path, nil))
		if w.Code != want {
			t.Errorf("%s: status %d, want %d: %s", path, w.Code, want, w.Body)
		}
	}

	for _, path := range []string{
		"/v1/policy", "/v1/federation", "/v1/market", "/v1/agents", "/v1/agents/ada", "/v1/sessions/one",
	} {
		get(path+"?consistency=stale", http.StatusServiceUnavailable)
	}

	for _, path := range []string{"/v1/status", "/v1/network", "/network"} { // operators need these to find out why a node is not ready
		get(path, http.StatusOK)
	}
}
