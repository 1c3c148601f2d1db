package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/program"
)

func buildBizra(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	program.Build(t, dir, "bizra")
	return filepath.Join(dir, "bizra")
}

// ledgerSizes returns the number of entries that the leader of each region reports.
func ledgerSizes(t *testing.T, f *federation) (sizes []int64) {
	t.Helper()
	for _, r := range f.regions {
		status, err := r.clients[r.leader].Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		sizes = append(sizes, status.Ledger.Size)
	}
	return sizes
}

func TestFederation_SpreadsClientsOverRegions(t *testing.T) {
	f, err := startFederation(t.Context(), options{bizra: buildBizra(t)}, setupFinality1, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer f.close()

	for name, work := range map[string]load{
		"all regions":          {AllRegions: true},
		"all regions, waiting": {AllRegions: true, AwaitsFinality: true},
		"one region":           {},
	} {
		work.Setup = setupFinality1
		work.Clients = 2 * sharedSDKs
		work.PerRequest = 1
		work.Requests = work.Clients

		submit, err := f.ask(t.Context(), work, 1)
		if err != nil {
			t.Fatalf("%s: open the sessions: %v", name, err)
		}
		before := ledgerSizes(t, f)

		for c := range work.Clients {
			if err := submit(t.Context(), c, c); err != nil {
				t.Fatalf("%s: client %d: %v", name, c, err)
			}
		}
		if err := f.settle(t.Context()); err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		want := []int64{32, 0, 0, 0}
		if work.AllRegions {
			want = []int64{8, 8, 8, 8}
		}
		for i, size := range ledgerSizes(t, f) {
			if got := size - before[i]; got != want[i] {
				t.Errorf("%s: region %d received %d proofs, want %d", name, i, got, want[i])
			}
		}
	}
}

// latestCalls returns the session and tool of the latest calls in the first region.
func latestCalls(t *testing.T, f *federation, count int) (calls []string) {
	t.Helper()
	first := f.regions[0]
	page, err := first.clients[first.leader].Calls("").List(t.Context(), wire.CallQuery{Limit: count})
	if err != nil || len(page.Calls) != count {
		t.Fatalf("list %d calls: got %+v, %v", count, page, err)
	}

	for _, call := range page.Calls {
		calls = append(calls, call.Session+" "+call.Tool)
	}
	return calls
}

func TestBaseline_ReceivesSameRequests(t *testing.T) {
	const requests = 10

	bizra := buildBizra(t)
	b := &bench{options: options{bizra: bizra, baseline: bizra, rounds: 1}, setup: setupFinality1, log: io.Discard}
	defer b.close()
	if err := b.found(t.Context(), t.TempDir()); err != nil {
		t.Fatal(err)
	}

	baseline, ok := b.systems[0].system.(*federation)
	if !ok || baseline == b.bizra {
		t.Fatalf("the first system is %s, want the baseline", b.systems[0].name)
	}
	if baseline.await {
		t.Error("the baseline's waiting clients send a second request, although --await is not set")
	}

	work := load{Setup: setupFinality1, Clients: 1, PerRequest: 1, Requests: requests, AwaitsFinality: true}
	if err := b.measure(t.Context(), []*compared{{load: work}}); err != nil {
		t.Fatal(err)
	}

	got := latestCalls(t, baseline, requests)
	want := latestCalls(t, b.bizra, requests)
	if !slices.Equal(got, want) {
		t.Errorf("the baseline received the calls\n%q, want\n%q", got, want)
	}
}

func TestClientConfig_OutlastsThrottling(t *testing.T) {
	const throttled = 20 // more than the SDK's default number of retries

	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if requests.Add(1) <= throttled {
			w.WriteHeader(http.StatusTooManyRequests)
		}
		fmt.Fprintln(w, "{}")
	}))
	defer server.Close()

	cfg := clientConfig(server.URL)
	cfg.BackoffMin = time.Microsecond
	cfg.BackoffMax = time.Microsecond
	sdk, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer sdk.Close()

	if _, err := sdk.Status(t.Context()); err != nil {
		t.Errorf("after %d throttled requests: %v", requests.Load(), err)
	}
}
