package harness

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

// NewRegion creates the keys of a region that joins with the next document.
func (h *Harness) NewRegion(name string) federation.Region {
	version := h.Fed.Document.Version + 1
	key := func(role string) *pci.PrivateKey {
		return h.Config.Key(fmt.Sprintf("%s-%s-%d", name, role, version))
	}

	h.Fed.LogKeys[name] = key("log")
	h.Fed.Cosign[name] = key("cosign")
	h.Fed.Operators[name] = key("operator")
	h.Fed.Nodes[name] = nil
	delete(h.Operators, name)

	region := federation.Region{
		Name:       name,
		Generation: version,
		LogKey:     key("log").Public(),
		CosignKey:  key("cosign").Public(),
		Operators:  []federation.Key{key("operator").Public()},
	}
	for i := range h.Config.Voters {
		nodeKey := key(fmt.Sprint("node", i))
		public := federation.Key(nodeKey.Public())
		h.Fed.Nodes[name] = append(h.Fed.Nodes[name], nodeKey)
		region.Voters = append(region.Voters, federation.Voter{
			Name:      fmt.Sprintf("%s-%d-%d", name, version, i+1),
			NodeKey:   public,
			Addresses: []string{memnet.Address(public[:])},
		})
	}
	return region
}

// StartRegion starts the nodes of a region from [Harness.NewRegion], once the active document lists it.
func (h *Harness) StartRegion(ctx context.Context, name string) error {
	h.AddRegion(name)
	if err := h.AddVoters(name, h.Fed.Nodes[name]); err != nil {
		return err
	}
	if err := world.StartStopped(h.Voters(name)); err != nil {
		return err
	}

	if err := h.AddReadReplicas(name, h.Config.ReadReplicas); err != nil {
		return err
	}
	for replicas := range slices.Chunk(h.ReadReplicas(name), grant.BatchMax) {
		if err := h.grantBatch(ctx, name, replicas); err != nil {
			return err
		}
	}
	return world.StartStopped(h.Nodes(name))
}

// RenewKeys gives a region new keys in the next document, and writes them into the data directories of some voters.
func (h *Harness) RenewKeys(next *federation.Document, name string, voters []*world.Node) error {
	var public []federation.Key
	for _, file := range []string{datadir.FileLogKey, datadir.FileCosignKey} {
		key := h.Config.Key(fmt.Sprintf("%s-%s-%d", name, file, next.Version))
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

// Approve submits the proof with which the operator of a running voter's region approves the next document. Like
// `bizra federation approve`, it accepts the loss that the voter shows.
func (h *Harness) Approve(ctx context.Context, n *world.Node, active, next *federation.Document) error {
	return h.ApproveLoss(ctx, n, active, next, ShownLoss(n, next))
}

// ShownLoss returns the size of a voter's lock on the region that a document readmits, or 0.
func ShownLoss(n *world.Node, next *federation.Document) int64 {
	if origin := next.Readmitted(); origin != nil {
		return LockOf(n, origin.Name).Size
	}
	return 0
}

// LockOf returns a voter's lock on an origin, which is empty if it cannot be read.
func LockOf(n *world.Node, origin string) (head checkpoint.TreeHead) {
	_ = n.Read(func(v *fsm.View) error {
		lock, err := v.Attestation().Lock(origin)
		head = lock.Head
		return err
	})
	return head
}

// ApproveLoss is [Harness.Approve] with a limit for the loss, or 0.
func (h *Harness) ApproveLoss(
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
	h.WithOperator(n.Region, func(operator *fsmtest.Sender) {
		operator.Follow(active)
		proof = operator.Sign(name, data, "")
	})
	return world.Refusal(n.Running().Adopt(ctx, proof.Canonical(), next.Canonical()))
}
