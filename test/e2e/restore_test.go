package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestRestore_KeepsBackedUpProofs: a region loses every disk while it is under load, and continues from a backup.
// Everything acknowledged before the last backup began must be there. The region accepts new proofs, and new voters
// join.
func TestRestore_KeepsBackedUpProofs(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	var record workload.Record
	disaster, strike := context.WithCancel(t.Context())
	var loading sync.WaitGroup
	for _, name := range []string{"ada", "eva"} {
		agent := r.Agent(name, &record, r.Voters...)
		loading.Go(func() {
			w, err := agent.Open(disaster, name)
			for err == nil {
				_, err = w.Step(disaster)
			}
			if disaster.Err() == nil {
				t.Errorf("a submitter failed: %v", err)
			}
		})
	}
	dir, trusted := filepath.Join(r.Dir, "backup"), filepath.Join(r.Dir, "trusted.json")
	copyFile(t, filepath.Join(r.Voters[0].DataDir, "federation.json"), trusted)
	back := func(of *Node, flags ...string) string {
		return r.MustBizra(append([]string{"ledger", "backup", "--node", of.Ready.HTTP, "--out", dir}, flags...)...)
	}
	awaitAcked(t, &record, 100)
	back(r.Voters[0], "--federation", trusted)
	digest := submitWithAttachment(t, r, r.Agent("noa", &workload.Record{}, r.Voters...), "Ada asked for it")
	awaitAcked(t, &record, 300)
	before := record.Acked()
	t.Log(back(r.Voters[1]))
	awaitAcked(t, &record, len(before)+50)

	lost := time.Now()
	strike()
	for _, v := range r.Voters {
		v.Kill()
		if err := os.RemoveAll(v.DataDir); err != nil {
			t.Fatal(err)
		}
	}
	dataDir := filepath.Join(r.Dir, "a-4")
	survivor := r.Add(dataDir)
	recoveryDrill{t, r, survivor, []string{"--yes", "--backup", dir, "--federation", trusted}}.mustSucceed()
	survivor.Start()
	reopen(r, survivor)
	var after workload.Record
	agent := r.Agent("iris", &after, survivor)
	mustAck(t, agent, workload.OpenStep(r.Name, "after"))
	logRecoveryTime(t, fmt.Sprintf("A region without any disk is restored from a backup of %d entries", len(before)), time.Since(lost))
	loading.Wait()
	if attachments, err := survivor.Stale().Attachments(t.Context(), digest, ""); err != nil || len(attachments) != 1 || attachments[0].Text != "Ada asked for it" {
		t.Errorf("the proof's attachments are %+v, %v", attachments, err)
	}

	voters := []*Node{survivor, addVoter(t, r, survivor, "a-5")}
	mustAck(t, agent, workload.OpenStep(r.Name, "with-another-voter"))
	checkVoters(t, voters, append(before, after.Acked()...))
	now := filepath.Join(survivor.DataDir, "federation.json")
	checkGeneration(t, r, survivor, now, before[0], after.Acked()[0])

	// The first generation's backup can be continued, because the region lost nothing that is in it.
	back(survivor)
	r.MustBizra("ledger", "audit", "--backup", dir, "--federation", now)
	checkDisks(t, r, voters, append(before, after.Acked()...))
}

// submitWithAttachment opens a session with a reason that is stored as an attachment, and returns the proof's digest.
func submitWithAttachment(t *testing.T, r *Region, a *workload.Agent, reason string) (digest string) {
	t.Helper()
	data, err := pci.FromGo(map[string]any{"region": r.Name, "session": "with-a-text", "reason": reason})
	if err != nil {
		t.Fatal(err)
	}

	proof, err := a.Client.Complete(t.Context(), &client.Payload{Action: "session.open", Data: data, StateHash: new(string)}, a.Signer)
	if err != nil {
		t.Fatal(err)
	}

	receipt, err := a.Client.Submit(t.Context(), proof.Submission())
	if err != nil || !receipt.Accepted() {
		t.Fatalf("a proof with a text got %+v, %v; want it accepted", receipt, err)
	}
	return receipt.Digest
}

// TestRestore_RefusesRunningRegion: its voters are named, and do not know the new node.
func TestRestore_RefusesRunningRegion(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	dir := filepath.Join(r.Dir, "backup")
	r.MustBizra("ledger", "backup", "--node", r.Voters[0].Ready.HTTP, "--out", dir)

	flags := []string{"--yes", "--backup", dir, "--join", r.Voters[0].Ready.Address, "--join", r.Voters[1].Ready.Address}
	recoveryDrill{t, r, r.Add(filepath.Join(r.Dir, "a-4")), flags}.expectRefused("nothing is lost")
}
