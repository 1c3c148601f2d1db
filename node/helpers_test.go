package node

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/check"
)

// newVoterDataDir creates the data directory of a federation's only bootstrap voter.
func newVoterDataDir(t *testing.T) (string, *fsmtest.Federation) {
	t.Helper()
	fed := fsmtest.New(1, 1)
	dir := fed.DataDir(t, "a", 0)
	return dir, fed
}

// admitReadReplica grants a new read replica access to region a through voter, and returns its data directory.
func admitReadReplica(t *testing.T, fed *fsmtest.Federation, operator *fsmtest.Sender, voter *Node) string {
	t.Helper()
	dir, key := t.TempDir(), fsmtest.Key("replica")
	batch := grant.Batch{Add: []grant.Item{{Role: grant.ReadReplica, Key: key.Public()}}}
	proof := operator.Sign(action.AccessGrant, batch.Data(fed.Document, "a"), "")
	check.Eventually(t, check.Patience, "the region admits the read replica", func() bool {
		decided, err := voter.Submit(t.Context(), [][]byte{proof.Canonical()})
		if err == nil && !decided[0].Receipt.Accepted() {
			t.Fatalf("the region denies the read replica: %+v", decided[0])
		}
		return err == nil
	})

	identity, err := json.Marshal(datadir.Identity{Version: datadir.FormatVersion, Name: "replica", Region: "a", Role: datadir.RoleReadReplica})
	err = errors.Join(err, key.Save(filepath.Join(dir, datadir.FileNodeKey)))
	for name, text := range map[string][]byte{
		datadir.FileNode:     identity,
		datadir.FileDocument: fed.Document.Canonical(),
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}

	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func startNode(t *testing.T, dir string, join ...string) *Node {
	t.Helper()
	n, err := Start(t.Context(), Config{DataDir: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}, Join: join})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func closeNode(t *testing.T, n *Node) {
	t.Helper()
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

func awaitReady(t *testing.T, n *Node) {
	t.Helper()
	check.Within(check.Patience, func() bool { return n.NotReady() == "" || n.Failure() != nil })
	if reason := n.NotReady(); reason != "" {
		t.Fatalf("not ready: %s", reason)
	}
}

func (n *Node) ledgerSize() int64 {
	size, _ := fsm.Query(n.state, func(v *fsm.View) (int64, error) { return v.Ledger().Size() })
	return size
}

// proofSubmitter signs proofs with an agent's key, and submits them to a node.
type proofSubmitter struct {
	t     *testing.T
	n     *Node
	agent *fsmtest.Sender
}

func (k *proofSubmitter) sign(action string, data map[string]any, head string) *pci.Envelope {
	k.agent.NowMillis = time.Now().UnixMilli()
	return k.agent.Sign(action, data, head, func(d *pci.Draft) {
		d.EnvelopeID = uuid.NewString()
		if _, err := rand.Read(d.Nonce[:]); err != nil {
			k.t.Fatal(err)
		}
	})
}

func (k *proofSubmitter) mustAccept(env *pci.Envelope) fsm.Receipt {
	k.t.Helper()
	outcomes, err := k.n.Submit(k.t.Context(), [][]byte{env.Canonical()})
	if err != nil {
		k.t.Fatal(err)
	}
	r := outcomes[0].Receipt
	if outcomes[0].Reject != nil || !r.Accepted() {
		k.t.Fatalf("%s: %+v", env.Payload.Action, outcomes[0])
	}
	return r
}

// mustTransition submits a transition with all fields that the gates require, and expects it to be accepted.
func (k *proofSubmitter) mustTransition(session, to, head string) fsm.Receipt {
	k.t.Helper()
	data := map[string]any{
		"session":     session,
		"to":          to,
		"input":       map[string]any{"text": "what was said"},
		"meta":        map[string]any{"description": "reads the notes of a meeting"},
		"observation": 0.95,
	}
	if to == "computing" {
		data["tool"] = "review_notes"
		data["effects"] = []any{map[string]any{"does": "read", "what": "files", "where": "project"}}
	}
	return k.mustAccept(k.sign("session.transition", data, head))
}
