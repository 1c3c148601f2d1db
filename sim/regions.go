package sim

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/memnet"
)

// newcomer creates the keys of a region that joins with the next document.
func (w *testbed) newcomer(name string) federation.Region {
	version := w.Fed.Document.Version + 1
	key := func(role string) *pci.PrivateKey {
		return w.Config.Key(fmt.Sprintf("%s-%s-%d", name, role, version))
	}

	w.Fed.LogKeys[name] = key("log")
	w.Fed.Cosign[name] = key("cosign")
	w.Fed.Operators[name] = key("operator")
	w.Fed.Nodes[name] = nil
	delete(w.operators, name)

	region := federation.Region{
		Name:       name,
		Generation: version,
		LogKey:     key("log").Public(),
		CosignKey:  key("cosign").Public(),
		Operators:  []federation.Key{key("operator").Public()},
	}
	for i := range w.Config.Voters {
		nodeKey := key(fmt.Sprint("node", i))
		public := federation.Key(nodeKey.Public())
		w.Fed.Nodes[name] = append(w.Fed.Nodes[name], nodeKey)
		region.Voters = append(region.Voters, federation.Voter{
			Name:      fmt.Sprintf("%s-%d-%d", name, version, i+1),
			NodeKey:   public,
			Addresses: []string{memnet.Address(public[:])},
		})
	}
	return region
}

// startRegion starts the nodes of a [testbed.newcomer] that the active document lists.
func (w *testbed) startRegion(ctx context.Context, name string) error {
	w.AddRegion(name)
	if err := w.AddVoters(name, w.Fed.Nodes[name]); err != nil {
		return err
	}
	if err := world.StartStopped(w.Voters(name)); err != nil {
		return err
	}

	if err := w.AddReadReplicas(name, w.Config.ReadReplicas); err != nil {
		return err
	}
	for members := range slices.Chunk(w.ReadReplicas(name), grant.BatchMax) {
		if err := w.grantBatch(ctx, name, members); err != nil {
			return err
		}
	}
	return world.StartStopped(w.Nodes(name))
}

// renewKeys gives a region new keys in the next document, and writes them into the data directories of some voters.
func (w *testbed) renewKeys(next *federation.Document, name string, voters []*world.Node) error {
	var public []federation.Key
	for _, file := range []string{datadir.FileLogKey, datadir.FileCosignKey} {
		key := w.Config.Key(fmt.Sprintf("%s-%s-%d", name, file, next.Version))
		public = append(public, key.Public())

		for _, n := range voters {
			err := key.Save(filepath.Join(n.Dir, datadir.KeyFile(file, next.Version)))
			if err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
		}
	}

	region, _ := next.Region(name)
	next.SetKeys(region, public[0], public[1])
	return nil
}

// approve submits the proof with which the operator of a running voter's region approves the next document. Like
// `bizra federation approve`, it accepts the loss that the voter shows.
func (w *testbed) approve(ctx context.Context, n *world.Node, active, next *federation.Document) error {
	return w.approveLoss(ctx, n, active, next, shownLoss(n, next))
}

// shownLoss returns the size of a voter's lock on the region that a document readmits, or 0.
func shownLoss(n *world.Node, next *federation.Document) int64 {
	if origin := next.Readmitted(); origin != nil {
		return lockOf(n, origin.Name).Size
	}
	return 0
}

// lockOf returns a voter's lock on an origin, which is empty if it cannot be read.
func lockOf(n *world.Node, origin string) (head checkpoint.TreeHead) {
	_ = n.Read(func(v *fsm.View) error {
		lock, err := v.Attestation().Lock(origin)
		head = lock.Head
		return err
	})
	return head
}

// approveLoss is [testbed.approve] with a limit for the loss, or 0.
func (w *testbed) approveLoss(
	ctx context.Context, n *world.Node, active, next *federation.Document, dropsUpTo int64,
) error {
	name := action.FederationApprove
	if len(active.Regions) == 1 {
		name = action.FederationAdopt
	}
	data := map[string]any{"region": n.Region, "version": next.Version, "digest": fmt.Sprintf("%x", next.Digest())}
	if dropsUpTo > 0 {
		data[entry.FieldDropsUpTo] = dropsUpTo
	}

	var proof *pci.Envelope
	w.byOperator(n.Region, func(operator *fsmtest.Sender) {
		operator.Follow(active)
		proof = operator.Sign(name, data, "")
	})
	return world.Refusal(n.Running().Adopt(ctx, proof.Canonical(), next.Canonical()))
}
