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

// week makes the homes of a region that is seven days old, in one folder.
type week struct {
	t   *testing.T
	dir string
	out bytes.Buffer // acknowledged proofs
}

func (w *week) path(name string) string { return filepath.Join(w.dir, name) }

// passSixDays runs the voter until yesterday. A member leaves after the first day, and the backup stops after the
// second. It returns the size of the member's ledger.
func (w *week) passSixDays() (awaySize int64) {
	ctx := w.t.Context()
	days := []int{busyDay, busyDay, busyDay, 1, 1, 1}
	voter := Aged{DaysAgo: len(days)}
	check.NoError(w.t, agedFederation().WriteDataDir(w.path("voter"), "a", 0))
	n, err := voter.start(ctx, w.path("voter"))
	check.NoError(w.t, err)
	defer func() { check.NoError(w.t, n.Close()) }()

	w.admitMember(n, w.path("new"))
	copyHome(w.t, w.path("new"), w.path("away"))

	for day, proofs := range days {
		if day > 0 {
			n.env.Advance(nodetest.Day)
		}
		check.NoError(w.t, voter.work(ctx, n, proofs, &w.out))

		switch day {
		case 0:
			awaySize = w.size()
			member := Aged{DaysAgo: voter.DaysAgo, Join: n.Addresses(), Size: awaySize}
			check.NoError(w.t, member.Victim(ctx, w.path("away"), io.Discard))
		case 1:
			w.backUp(n.Node, "lagging")
		}
	}
	return awaySize
}

// admitMember grants access to a member, and writes its home.
func (w *week) admitMember(voter agedNode, dir string) {
	fed := agedFederation()
	key := fsmtest.Key("member")
	batch := grant.Batch{Add: []grant.Item{{Role: grant.ReadReplica, Key: key.Public()}}}
	proof := fed.Operator("a", voter.env.Wall().UnixMilli()).Sign(action.AccessGrant, batch.Data(fed.Document, "a"), "")
	check.NoError(w.t, voter.record(w.t.Context(), [][]byte{proof.Canonical()}, &w.out))

	identity, err := json.Marshal(datadir.Identity{Version: 1, Name: "member", Region: "a", Role: datadir.RoleReadReplica})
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

// copyHome uses cp, which keeps sparse files sparse.
func copyHome(t *testing.T, from, to string) {
	t.Helper()
	if text, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		t.Fatalf("copy a home: %v: %s", err, text)
	}
}
