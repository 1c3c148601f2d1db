//go:build upgrade

package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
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

	awaitActivation(t, r) // or else its entry could arrive while the voters are compared
	checkVoters(t, r.Voters, record.Acked())
	t.Logf("%d proofs were acknowledged, and none is lost", record.Len())
}

// awaitActivation waits until an upgraded region has activated the new state version.
func awaitActivation(t *testing.T, r *Region) {
	t.Helper()
	check.Eventually(t, 3*time.Minute, "the region activates state version 5", func() bool {
		status, err := r.Voters[0].Status(t.Context())
		return err == nil && status.StateVersion.Active == 5
	})
}

// TestUpgrade_ToPolicyVersion2 upgrades a shop's region, and applies its policy as soon as the region can run it.
func TestUpgrade_ToPolicyVersion2(t *testing.T) {
	r := Bootstrap(t, Options{Binary: os.Getenv("BIZRA_OLD")})
	s := openShop(t, r)
	apply := func() (string, int) {
		_, stderr, code := Run(t, "", builtPrograms(t).bizra, "constitution", "apply", writeShopPolicy(t), "--yes",
			"--node", r.Voters[0].Socket(), "--operator-key", r.Operator)
		return stderr, code
	}

	for i, v := range r.Voters {
		v.Stop()
		v.Use(builtPrograms(t).bizra)
		v.Start()
		v.AwaitReady()
		if i == 0 {
			if stderr, code := apply(); code == 0 || !strings.Contains(stderr, "region "+r.Name) {
				t.Fatalf("with two old voters, exit %d: %s", code, stderr)
			}
		}
	}
	awaitActivation(t, r)
	if stderr, code := apply(); code != 0 {
		t.Fatalf("exit %d: %s", code, stderr)
	}

	r.binary = builtPrograms(t).bizra
	s.serve("USD")
	leader := r.Leader()
	leader.Kill()
	leader.Start()
	leader.AwaitReady()
	s.serve("EUR")
	s.serve("JPY")
	s.close()
}

// TestUpgrade_WaitsForEveryRegion upgrades three of four regions. They attest each other, but must keep their policy.
func TestUpgrade_WaitsForEveryRegion(t *testing.T) {
	regions := BootstrapFederation(t, Options{Name: "demo", Voters: 1, Binary: os.Getenv("BIZRA_OLD")}, "eu", "jp", "uk", "us")
	for i, r := range regions[:3] {
		v := r.Voters[0]
		v.Stop()
		v.Use(builtPrograms(t).bizra)
		v.Start("--join", regions[i+1].Voters[0].Ready.Address)
		v.AwaitReady()
	}

	eu := regions[0]
	_, stderr, code := Run(t, "", builtPrograms(t).bizra, "constitution", "apply", writeShopPolicy(t), "--yes",
		"--node", eu.Voters[0].Socket(), "--operator-key", eu.Operator)
	if code == 0 || !strings.Contains(stderr, "region us") {
		t.Errorf("with an old region, exit %d: %s", code, stderr)
	}
}
