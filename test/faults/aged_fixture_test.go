package faults

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

// week makes the data directories of a region that is seven days old, in one folder.
type week struct {
	t   *testing.T
	dir string
	out bytes.Buffer // acknowledged proofs
}

func (w *week) path(name string) string { return filepath.Join(w.dir, name) }

// runSixDays runs the voter until yesterday. A read replica leaves after the first day, and the backup stops after the
// second. It returns the size of the read replica's ledger.
func (w *week) runSixDays() (awaySize int64) {
	ctx := w.t.Context()
	days := []int{busyDay, busyDay, busyDay, 1, 1, 1}
	voter := Aged{DaysAgo: len(days)}
	check.NoError(w.t, agedFederation().WriteDataDir(w.path("voter"), "a", 0))
	n, err := voter.start(ctx, w.path("voter"))
	check.NoError(w.t, err)
	defer func() { check.NoError(w.t, n.Close()) }()

	w.admitReadReplica(n, w.path("new"))
	copyDataDir(w.t, w.path("new"), w.path("away"))

	for day, proofs := range days {
		if day > 0 {
			n.env.Advance(nodetest.Day)
		}
		check.NoError(w.t, voter.work(ctx, n, proofs, &w.out))

		switch day {
		case 0:
			awaySize = w.size()
			replica := Aged{DaysAgo: voter.DaysAgo, Join: n.Addresses(), Size: awaySize}
			check.NoError(w.t, replica.Victim(ctx, w.path("away"), io.Discard))
		case 1:
			w.backUp(n.Node, "lagging")
		}
	}
	return awaySize
}

// admitReadReplica grants access to a read replica, and writes its data directory.
func (w *week) admitReadReplica(voter agedNode, dir string) {
	fed := agedFederation()
	key := fsmtest.Key("replica")
	batch := grant.Batch{Add: []grant.Item{{Role: grant.ReadReplica, Key: key.Public()}}}
	proof := fed.Operator("a", voter.env.Wall().UnixMilli()).Sign(action.AccessGrant, batch.Data(fed.Document, "a"), "")
	check.NoError(w.t, voter.record(w.t.Context(), [][]byte{proof.Canonical()}, &w.out))

	identity, err := json.Marshal(datadir.Identity{Version: datadir.FormatVersion, Name: "replica", Region: "a", Role: datadir.RoleReadReplica})
	check.NoError(w.t, err)
	check.NoError(w.t, os.Mkdir(dir, 0o700))
	check.NoError(w.t, key.Save(filepath.Join(dir, datadir.FileNodeKey)))
	check.NoError(w.t, os.WriteFile(filepath.Join(dir, datadir.FileNode), identity, 0o600))
	check.NoError(w.t, os.WriteFile(filepath.Join(dir, datadir.FileDocument), fed.Document.Canonical(), 0o600))
}

func (w *week) backUp(n *node.Node, name string) {
	source, err := client.New(client.Config{URLs: []string{n.HTTPAddress()}})
	check.NoError(w.t, err)
	defer source.Close()

	report, err := backup.Run(w.t.Context(), backup.Config{Source: source, Dir: backup.Dir(w.path(name))})
	check.NoError(w.t, errors.Join(err, report.Err()))
}

func (w *week) acked() []Acked {
	acked, err := readAcked(bytes.NewReader(w.out.Bytes()))
	check.NoError(w.t, err)
	return acked
}

func (w *week) size() int64 {
	acked := w.acked()
	return acked[len(acked)-1].Index + 1
}

// copyDataDir uses cp, which keeps sparse files sparse.
func copyDataDir(t *testing.T, from, to string) {
	t.Helper()
	if text, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		t.Fatalf("copy a data directory: %v: %s", err, text)
	}
}
