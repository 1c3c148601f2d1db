package e2e

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

func TestReadReplica(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	var record workload.Record
	agent := r.Agent("agent", &record, r.Voters[0])
	mustAck(t, agent, workload.OpenStep(r.Name, "before"))

	dataDir := filepath.Join(r.Dir, "reader")
	r.CreateReplicaDataDir(dataDir, r.Voters[0], r.Operator)
	m := r.Add(dataDir)
	m.Start("--join", r.Voters[1].Ready.Address)
	m.AwaitReady()
	s, err := m.Status(t.Context())
	if err != nil || s.Role != wire.RoleReadReplica || s.Node != "reader" || s.Raft.State != "none" || len(s.Voters) != 3 {
		t.Fatalf("the read replica's status: %+v, %v", s, err)
	}

	// The read replica forwards proofs.
	agent.Client = m.Client()
	w, err := agent.Open(t.Context(), "through-replica")
	if err != nil {
		t.Fatal(err)
	}
	for range 12 {
		acked, err := w.Step(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		checkLinearizableRead(t, m, w, acked)
	}
	// The read replica has the same entries as the voters, and has executed them itself.
	m.AwaitSize(int64(record.Len()) + 1)
	checkVoters(t, append(r.Others(nil), m), record.Acked())

	// The read replica survives a restart, and the loss of the node that it follows.
	m.Kill()
	mustAck(t, &workload.Agent{Client: r.Voters[0].Client(), Signer: agent.Signer, Known: agent.Known, Record: &record}, workload.OpenStep(r.Name, "meanwhile"))
	r.Voters[1].Kill()
	m.Start()
	m.AwaitReady()
	m.AwaitSize(int64(record.Len()) + 1)
	checkWithoutLeader(t, r, m, &record)
	list, err := m.Client().Entries(t.Context(), wire.EntryQuery{Session: w.ID}, "")
	if err != nil || int64(len(list.Entries)) != w.Nodes() {
		t.Fatalf("without a leader, the read replica lists %+v (%v), want %d entries", list, err, w.Nodes())
	}
	if _, err := m.Client().Stale().Entry(t.Context(), list.Entries[0].Receipt.Digest, ""); err != nil {
		t.Error(err)
	}
	m.Stop()
	r.MustBizra("ledger", "audit", "--data-dir", m.DataDir)
}

// checkLinearizableRead reads a proof through the read replica that was acknowledged a moment ago.
func checkLinearizableRead(t *testing.T, m *Node, w *workload.Walk, acked workload.Acked) {
	t.Helper()
	s, err := m.Client().Session(t.Context(), w.ID)
	if err != nil {
		t.Fatal(err)
	}
	if len(s.Tips) != 1 || s.Tips[0].Head != acked.Receipt.Head || s.Nodes != w.Nodes() {
		t.Errorf("a linearizable read after the acknowledgment of %s gives %+v", acked.Receipt.Head, s)
	}
}

// checkWithoutLeader stops a majority. The read replica still answers stale reads, and must refuse everything else.
func checkWithoutLeader(t *testing.T, r *Region, m *Node, record *workload.Record) {
	t.Helper()
	r.Voters[0].Kill()
	digest := record.Acked()[0].Envelope.Digest()
	id := hex.EncodeToString(digest[:])
	if _, err := m.Stale().Receipt(t.Context(), id); err != nil {
		t.Errorf("a stale read without a majority: %v", err)
	}

	var p *wire.Problem
	Await(t, "wait until the read replica notices", func(ctx context.Context) error {
		_, err := m.Client(func(c *client.Config) { c.RetriesMax = -1 }).Receipt(ctx, id)
		if !errors.As(err, &p) {
			return errors.Join(errors.New("a linearizable read was answered without a majority"), err)
		}
		return nil
	})

	if p.Status != http.StatusServiceUnavailable || strings.Contains(p.Detail, "internal") {
		t.Errorf("a linearizable read without a majority: %+v", p)
	}
}

// TestReadReplica_FollowsVoterChanges does what the runbook says for a read replica, after all voters were replaced
// while it was off, and after they moved.
func TestReadReplica_FollowsVoterChanges(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	first := r.Voters[0]
	replica := addReadReplica(t, r, first, "replica")
	replica.Stop()
	second := replaceVoter(t, r, first, first, r.Operator, "a-2")
	Await(t, "wait until the new voter is the only one", func(ctx context.Context) error {
		s, err := second.Status(ctx)
		if err == nil && (s.Role == wire.RoleReadReplica || len(s.Voters) != 1 || !s.Ready) {
			err = fmt.Errorf("the voters are %+v", s.Voters)
		}
		return err
	})

	first.Kill()
	for _, name := range []string{"replaced", "moved"} {
		replica.Start("--join", second.Ready.Address)
		replica.AwaitReady()
		mustAck(t, r.Agent(name, &workload.Record{}, replica), workload.OpenStep(r.Name, name))
		replica.Stop()
		second.Stop()
		second.Ready.Address = "" // it takes other ports
		second.Start()
	}
}
