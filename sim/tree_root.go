package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sim/internal/invariant"
)

// Names of the invariants of a tree.
const (
	InvariantRoot        = "every committed proof reaches the root"
	InvariantRootBundles = "bundles verify against the root federation"
	InvariantFork        = "parents reject forks and keep anchoring"
)

const scanInterval = 250 * time.Millisecond

// depthMetrics are the measurements of one depth.
type depthMetrics struct {
	toRoot                        []time.Duration
	anchors, bundles, bundleBytes int
	entries                       int64
}

// anchorEntry says that the parent's entry at index anchors a certificate of size entries.
type anchorEntry struct{ size, index int64 }

// hop is an entry under a certificate of size entries.
type hop struct {
	*branch
	region      string
	index, size int64
}

// awaitRootAnchors lets a thief fork a leaf, waits until all proofs have reached the root, and verifies a bundle of
// each region.
func (t *tree) awaitRootAnchors(ctx context.Context) error {
	root := t.all[0].world.Auditor
	reaches := root.Add(InvariantRoot)
	bundles := root.Add(InvariantRootBundles)
	if leaf := t.all[len(t.all)-1]; leaf.alive {
		if err := t.forkLeaf(ctx, root.Add(InvariantFork), leaf); err != nil {
			return err
		}
	}

	for _, b := range t.all {
		for region, proofs := range b.proofs() {
			var hops []hop
			for _, p := range proofs {
				reaches.Checked()
				what := fmt.Sprintf("entry %d of %s/%s to reach the root", p.index, b.name, region)
				reached := func() bool {
					hops = b.pathFromRoot(region, p.index)
					return hops != nil
				}
				if err := t.await(ctx, reaches, what, reached); err != nil {
					return err
				}
				at, _ := t.all[0].measure.attestedAt(hops[0].region, hops[0].index)
				t.figures[b.depth-1].toRoot = append(t.figures[b.depth-1].toRoot, at.Sub(p.submitted))
			}

			if err := t.checkBundle(bundles, hops); err != nil {
				return fmt.Errorf("create a bundle for %s/%s: %w", b.name, region, err)
			}
		}
	}

	return nil
}

// await waits until holds returns true. If that takes longer than the plan allows, the invariant is violated.
func (t *tree) await(ctx context.Context, p *invariant.Tally, what string, holds func() bool) error {
	for began := time.Now(); !holds(); {
		if time.Since(began) > t.plan.Liveness {
			p.Violatedf("waited %v for %s%s", t.plan.Liveness, what, t.describeLaggards())
			return errDecided
		}
		if err := errors.Join(periodic.Sleep(ctx, scanInterval), t.scanAnchors()); err != nil {
			return err
		}
	}
	return nil
}

// describeLaggards names the first regions that have certified more than they have anchored, with what their leaders
// say.
func (t *tree) describeLaggards() (text string) {
	for _, b := range t.live[1:] {
		for _, region := range b.world.Regions() {
			certified := b.world.Auditor.Certified(region)
			leader := b.world.Leader(region)
			const textBytesMax = 1000
			isAnchored := slices.ContainsFunc(b.anchors[region], func(a anchorEntry) bool {
				return a.size == certified
			})
			if leader != nil && len(text) < textBytesMax && !isAnchored {
				status, _ := leader.Running().Status() // it has the parent's part even after an error
				text += fmt.Sprintf("; %s/%s has not anchored its %d entries: %q",
					b.name, region, certified, status.Parent.Error)
			}
		}
	}
	return text
}

// scanAnchors finds the new anchors in the ledgers of the parents.
func (t *tree) scanAnchors() (err error) {
	for _, b := range t.live {
		for _, region := range b.world.Regions() {
			if b.depth < leafDepth && err == nil {
				err = b.world.Voters(region)[0].Read(func(v *fsm.View) error {
					return t.scanLedger(b, region, v.Ledger())
				})
			}
		}
	}
	return err
}

// scanLedger gives each child the anchors that a region of its parent has accepted since the last call.
func (t *tree) scanLedger(b *branch, region string, v ledger.View) error {
	size, err := v.Size()
	if err != nil {
		return err
	}

	for ; b.scanned[region] < size; b.scanned[region]++ {
		data, unread := v.Entry(b.scanned[region])
		e, malformed := entry.Parse(data)
		if err := cmp.Or(unread, malformed); err != nil {
			return err
		}
		if name, note, ok := entry.ReadAnchor(e); ok {
			c, _ := checkpoint.ParseUnverified(note) // the parent has accepted it
			child := t.all[slices.IndexFunc(t.all, func(x *branch) bool { return x.name == name })]
			child.anchors[c.Region()] = append(child.anchors[c.Region()], anchorEntry{c.Size, e.Index})
			t.figures[child.depth-1].anchors++
		}
	}

	return nil
}

// proofs returns the committed proofs of the workload, by region. Of a leaf that is replayed, only the samples are
// known.
func (b *branch) proofs() map[string][]timedProof {
	all := map[string][]timedProof{}
	if !b.alive {
		for region, r := range b.record.Regions {
			all[region] = []timedProof{
				{index: r.Sample.Index, submitted: b.started.Add(r.SampleAt)},
			}
		}
		return all
	}

	for _, c := range b.work.agentGroups {
		if len(c.tally.acked) > 0 {
			all[c.region] = c.tally.acked
		}
	}

	return all
}

// pathFromRoot returns the first anchors that lead to an entry, from the root down, and the entry. It returns nil if
// there is no such chain yet.
func (b *branch) pathFromRoot(region string, index int64) []hop {
	if b.parent == nil {
		if size := b.world.Auditor.Certified(region); size > index {
			return []hop{{b, region, index, size}}
		}
		return nil
	}

	for _, a := range b.anchors[region] {
		if a.size <= index {
			continue
		}
		if above := b.parent.pathFromRoot(b.under, a.index); above != nil {
			return append(above, hop{b, region, index, a.size})
		}
		break
	}

	return nil
}

// withInclusionProof returns the entry with its inclusion proof.
func (h hop) withInclusionProof() (in certificate.Included, err error) {
	if !h.alive {
		return h.record.Regions[h.region].Sample, nil
	}

	leader, err := h.world.awaitLeader(h.region)
	if err != nil {
		return in, err
	}

	err = leader.Read(func(v *fsm.View) (err error) {
		in, err = v.IncludedEntry(h.index, h.size)
		return err
	})
	return in, err
}

// checkBundle makes the bundle of a chain, and verifies it with the root's document alone.
func (t *tree) checkBundle(p *invariant.Tally, hops []hop) error {
	chain := make([]certificate.Included, len(hops))
	for i, h := range hops {
		var err error
		if chain[i], err = h.withInclusionProof(); err != nil {
			return err
		}
	}
	root := hops[0]
	last := hops[len(hops)-1]
	top, _ := root.world.Auditor.Certificate(root.region, root.size)
	bundle := &certificate.Bundle{Certificate: top.Note, Anchors: chain[:len(chain)-1], Entry: chain[len(chain)-1]}
	text, err := bundle.Marshal()
	if err != nil {
		return err
	}

	expected := root.fed.Document.OriginLine(root.region)
	for _, h := range hops[1:] {
		expected += " > " + h.name + " > " + h.fed.Document.OriginLine(h.region)
	}

	p.Checked()
	if v := certificate.VerifyBundleOf(text, root.fed.Document, expected); v.Err() != nil {
		p.Violatedf("a bundle of %s/%s does not verify: %w", last.name, last.region, v.Err())
		return errDecided
	}
	f := &t.figures[last.depth-1]
	f.bundles++
	f.bundleBytes = max(f.bundleBytes, len(text))
	f.entries = max(f.entries, last.size)
	return nil
}

// sendAnchor submits an anchor with the cosign key of a region, past the region's nodes.
func (b *branch) sendAnchor(
	ctx context.Context, from *fsmtest.Child, region string, note []byte, proof []merkle.Hash,
) (submit.Result, error) {
	w := b.parent.world
	sender := from.Sender(region, w.Fed.Document, w.WallMillis())
	signed := sender.Sign(action.ChildAnchor, entry.AnchorData(b.under, b.name, note, proof), "")
	return w.Voters(b.under)[0].Submit(ctx, signed.Canonical())
}

// forkLeaf lets a thief with all keys of a leaf rewrite the last anchored entry of a region. A quorum signs the fork,
// at the anchored size and at a larger one. The parent must refuse both as forks, and then accept the true ledger.
func (t *tree) forkLeaf(ctx context.Context, forks *invariant.Tally, leaf *branch) error {
	// The thief waits until a whole ledger is anchored, so that no honest anchor can overtake the forged one.
	whole := func(region string) bool {
		return slices.ContainsFunc(leaf.anchors[region], func(a anchorEntry) bool {
			return a.size == leaf.world.Auditor.LedgerSize(region)
		})
	}
	anyWhole := func() bool { return slices.ContainsFunc(leaf.world.Regions(), whole) }
	if err := t.await(ctx, forks, "an anchor of a whole ledger of "+leaf.name, anyWhole); err != nil {
		return err
	}

	region := leaf.world.Regions()[max(0, slices.IndexFunc(leaf.world.Regions(), whole))]
	size := leaf.world.Auditor.LedgerSize(region)
	thief := fsmtest.AsChild(leaf.name, leaf.fed)
	for i := range size {
		in, err := hop{leaf, region, i, size}.withInclusionProof()
		if err != nil {
			return err
		}
		thief.Ledger[i] = in.Data
	}

	thief.Ledger[size-1] = []byte("rewritten")
	for _, forked := range []int64{size, 2 * size} {
		note := leaf.fed.Certificate(region, forked, thief.Ledger.Root(forked), leaf.world.WallMillis())
		if _, _, err := certificate.Verify(note, leaf.fed.Document); err != nil {
			return fmt.Errorf("the attacker's certificate: %w", err)
		}

		o, err := leaf.sendAnchor(ctx, thief, region, note, thief.Ledger.Consistency(size, forked))
		if err != nil {
			return err
		}

		forks.Checked()
		if o.Receipt.Reason != children.ReasonAnchorNotExtending {
			forks.Violatedf("%s responded to a fork of %s/%s at %d entries with %v %s",
				leaf.parent.name, leaf.name, region, forked, o.Receipt.Code, o.Receipt.Reason)
			return errDecided
		}
	}

	r, err := leaf.world.Submit(ctx, leaf.world.Voters(region)[0])
	if err != nil {
		return err
	}

	forks.Checked()
	anchoredAgain := func() bool {
		anchors := leaf.anchors[region]
		return anchors[len(anchors)-1].size > r.Index
	}
	if err := t.await(ctx, forks, "an honest anchor after the fork", anchoredAgain); err != nil {
		return err
	}

	t.fork = fmt.Sprintf("An attacker with all of %s's keys rewrote entry %d of region %s "+
		"and signed the fork with a full quorum at %d and %d entries. "+
		"The parent rejected both (%s) and accepted the next honest anchor.",
		leaf.name, size-1, region, size, 2*size, children.ReasonAnchorNotExtending)
	return nil
}
