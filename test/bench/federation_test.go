package main

import (
	"path/filepath"
	"testing"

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
