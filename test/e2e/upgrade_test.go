//go:build upgrade

package e2e

import (
	"os"
	"testing"

	"github.com/bizra/bizra/test/kit/workload"
)

// TestUpgrade_UnderLoad replaces the program of one voter after the other while agents work. Then it returns to the old
// program, and upgrades again. `make check-upgrade` runs it, with the old program in BIZRA_OLD.
func TestUpgrade_UnderLoad(t *testing.T) {
	old := os.Getenv("BIZRA_OLD")
	if old == "" {
		t.Fatal("BIZRA_OLD is missing: run `make check-upgrade`")
	}

	r := Bootstrap(t, Options{Binary: old})
	var record workload.Record
	stop := startLoad(t, "upgrade", 4, r.Agent("first", &record, r.Voters...), r.Agent("second", &record, r.Voters...))
	awaitAcked(t, &record, 50)
	versions := map[string]bool{}
	for _, binary := range []string{builtPrograms(t).bizra, old, builtPrograms(t).bizra} {
		for _, v := range r.Voters {
			v.Stop()
			v.Use(binary)
			v.Start()
			v.AwaitReady()
			awaitAcked(t, &record, record.Len()+20)
			s, err := v.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			versions[s.Program] = true
		}
	}

	stop()
	if len(versions) != 2 {
		t.Errorf("the voters ran the programs %v, want two", versions)
	}

	checkVoters(t, r.Voters, record.Acked())
	t.Logf("%d proofs were acknowledged, and none is lost", record.Len())
}
