package recovery

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCheckMajority_RefusesWhileRegionCanRun(t *testing.T) {
	for name, c := range map[string]struct {
		running          int // of the two other voters
		needsKeys, stale bool
		says             string // "": the recovery may continue
	}{
		"both run":                  {2, false, false, "nothing is lost"},
		"both run without keys":     {2, true, false, "would lose the proofs"},
		"both run, this disk stale": {2, false, true, "only this voter's disk is old"},
		"one runs":                  {1, false, false, "Restart this node"},
		"one runs without keys":     {1, true, false, ""},
		"one runs, this disk stale": {1, false, true, ""},
		"none runs":                 {0, false, false, ""},
	} {
		r := &Recovery{dataDir: &datadir.DataDir{Identity: datadir.Identity{Role: datadir.RoleVoter}}, stale: c.stale}
		r.Report.Nodes = []NodeReport{{running: c.running > 0}, {running: c.running > 1}}
		voters := make([]registry.Voter, 3)

		err := r.checkMajority(survivorState{voters: voters, self: &voters[0], needsKeys: c.needsKeys})
		if errors.Is(err, ErrMajorityAlive) != (c.says != "") {
			t.Errorf("%s: got %v, want a refusal: %t", name, err, c.says != "")
		} else if err != nil {
			wantError(t, name, err, c.says)
		}
	}
}

// The other two voters have moved, and the stopped one has heard of their new addresses only from a third node.
func TestOpen_FindsMovedVotersByHints(t *testing.T) {
	check.E2E(t)
	t.Parallel()

	fed := fsmtest.New(1, 3)
	var dirs []string
	var nodes []*node.Node
	for i := range 3 {
		cfg := node.Config{DataDir: fed.DataDir(t, "a", i), Listen: []string{"/ip4/127.0.0.1/tcp/0"}}
		if i > 0 {
			cfg.Join = nodes[0].Addresses()
		}

		started, err := node.Start(t.Context(), cfg)
		check.NoError(t, err)
		t.Cleanup(func() { _ = started.Close() })
		dirs = append(dirs, cfg.DataDir)
		nodes = append(nodes, started)
	}
	check.NoError(t, node.AwaitReady(t.Context(), nodes...))
	check.NoError(t, nodes[0].Close())

	path := filepath.Join(dirs[0], datadir.FilePeers)
	check.NoError(t, os.Remove(path))
	book := p2p.OpenAddressBook(path, slog.New(slog.DiscardHandler))
	for _, moved := range nodes[1:] {
		current, err := p2p.ParseAddress(moved.Addresses()[0])
		check.NoError(t, err)
		book.Confirm(current.ID, []string{"/ip4/127.0.0.1/tcp/1"})
		book.Learn(current.ID, []string{current.Addrs[0].String()})
	}
	_, err := book.Save()
	check.NoError(t, err)

	_, err = Open(t.Context(), Config{DataDir: dirs[0], Operator: fed.Operators["a"]})
	check.ErrorIs(t, err, ErrMajorityAlive)
}
