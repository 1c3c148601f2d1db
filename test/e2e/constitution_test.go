package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestConstitution_ChangesUnderLoad changes the constitution while agents work and a voter is down. From one entry on,
// every node must apply the new constitution. No acknowledged proof may be lost.
func TestConstitution_ChangesUnderLoad(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	var record workload.Record
	agent := r.Agent("agent", &record, r.Voters...)
	dataDir := filepath.Join(r.Dir, "reader")
	r.CreateReplicaDataDir(dataDir, r.Voters[0], r.Operator)
	replica := r.Add(dataDir)
	replica.Start("--join", r.Voters[0].Ready.Address)
	replica.AwaitReady()

	policy := filepath.Join(r.Dir, "policy.yaml")
	if err := os.WriteFile(policy, []byte("version: 1\nthresholds: {ihsan_min: 0.96}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	hash := r.policyHash(policy)

	leader := r.Leader()
	others := r.Others(leader)
	others[0].Kill()

	// Three agents open sessions until they learn of the new constitution.
	var wg sync.WaitGroup
	for i := range 3 {
		worker := *agent
		wg.Go(func() {
			for n := 0; ; n++ {
				_, err := worker.Submit(t.Context(), workload.OpenStep(r.Name, fmt.Sprintf("w%d-%d", i, n)))
				if err == nil {
					continue
				}
				if pci.CodeOf(err) != pci.RejectPolicyMismatch || !strings.Contains(err.Error(), hash) {
					t.Errorf("worker %d ended after %d sessions with %v", i, n, err)
				}
				return
			}
		})
	}
	Await(t, "wait for work to be under way", func(ctx context.Context) error {
		if record.Len() < 10 {
			return errors.New("too few proofs were acknowledged")
		}
		return nil
	})
	// The request goes to a node that does not lead.
	r.MustBizra("constitution", "apply", policy, "--yes", "--operator-key", r.Operator, "--node", others[1].Ready.HTTP)
	wg.Wait()

	others[0].Start()
	others[0].AwaitReady()
	agent.Known.PolicyHash = hash
	mustAck(t, agent, workload.OpenStep(r.Name, "after"))
	all := append(r.Others(nil), replica)
	checkVoters(t, all, record.Acked())
	want, err := os.ReadFile(filepath.Join(leader.DataDir, "federation.json"))
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range all {
		s, err := n.Status(t.Context())
		if err != nil || s.Document.Version != 2 || s.Document.PolicyHash != hash {
			t.Errorf("%s goes by %+v, %v", n.Name, s, err)
		}
		n.Stop()
		if got, err := os.ReadFile(filepath.Join(n.DataDir, "federation.json")); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s has another document in its data directory: %v", n.Name, err)
		}
		r.MustBizra("ledger", "audit", "--data-dir", n.DataDir)
	}
}

// policyHash returns the policy hash of a constitution's file.
func (r *Region) policyHash(path string) string {
	_, hash, _ := strings.Cut(r.MustBizra("check", "--constitution", path), "policy hash ")
	return hash[:64]
}

// TestConstitution_ChangesWhileRegionIsDown: operators of three of four regions approve another constitution while the
// fourth region is down. The three adopt it and continue to attest. The fourth follows when it is back. A bundle of an
// earlier proof is valid under the new document.
func TestConstitution_ChangesWhileRegionIsDown(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b", "c", "d")
	a, d := f[0], f[3]
	var record workload.Record
	agent := a.Agent("planner", &record, a.Voters...)
	awaitFinality(t, agent, workload.OpenStep("a", "before"), Patience, nil)
	d.Voters[0].Kill()

	policy, second := filepath.Join(a.Dir, "policy.yaml"), filepath.Join(a.Voters[0].DataDir, "federation.json")
	if err := os.WriteFile(policy, []byte("version: 1\nthresholds: {ihsan_min: 0.96}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	a.MustBizra("constitution", "apply", policy, "--yes", "--operator-key", a.Operator, "--node", a.Voters[0].Ready.HTTP)
	digest := awaitProposal(t, a.Voters[0])
	approveDigest(t, a, digest, operatorOf(f[1]), operatorOf(f[2]))
	begun := time.Now()
	for _, r := range f[:3] {
		awaitVersion(t, r.Voters[0], 2)
	}
	logRecoveryTime(t, "Three regions adopt a new constitution while the fourth is down", time.Since(begun))
	a.MustBizra("federation", "approve", digest[:8], "--yes", "--operator-key", a.Operator, "--node", a.Voters[0].Ready.HTTP) // a second approval changes nothing
	if out := a.MustBizra("federation", "show", "--proposals", "--node", a.Voters[0].Ready.HTTP); strings.Count(out, "\n") != 7 {
		t.Errorf("the status has not one line for each of four regions:\n%s", out)
	}
	agent.Known.PolicyHash = a.policyHash(policy)
	awaitFinality(t, agent, workload.OpenStep("a", "after"), Patience, nil)
	backup := filepath.Join(a.Dir, "backup") // it needs every document that an entry names, including the region's report
	a.MustBizra("ledger", "backup", "--node", a.Voters[0].Ready.HTTP, "--out", backup, "--federation", a.Document)
	a.MustBizra("ledger", "audit", "--backup", backup, "--federation", a.Document)
	bundle := filepath.Join(a.Dir, "bundle.json")
	a.MustBizra("bundle", record.Acked()[0].Receipt.Digest, "--node", a.Voters[0].Ready.HTTP, "--out", bundle)
	for _, document := range []string{second, a.Document} { // the regions' signatures connect the first document to the second
		if out := a.MustBizra("verify", bundle, "--federation", document); !strings.HasPrefix(out, "valid under federation document fed") {
			t.Errorf("verify with %s says:\n%s", document, out)
		}
	}

	begun = time.Now()
	d.Voters[0].Start()
	awaitVersion(t, d.Voters[0], 2)
	logRecoveryTime(t, "The fourth starts again and follows", time.Since(begun))
	driver := d.Agent("driver", &record, d.Voters...)
	driver.Known.PolicyHash = agent.Known.PolicyHash
	awaitFinality(t, driver, workload.OpenStep("d", "back"), Patience, nil)
}

func awaitVersion(t *testing.T, n *Node, version int64) {
	t.Helper()
	Await(t, fmt.Sprintf("wait until %s goes by version %d", n.Name, version), func(ctx context.Context) error {
		s, err := n.Status(ctx)
		if err == nil && s.Document.Version != version {
			err = fmt.Errorf("it goes by version %d", s.Document.Version)
		}
		return err
	})
}
