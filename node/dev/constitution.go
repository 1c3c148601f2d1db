package dev

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/operate"
)

const (
	adoptionTimeout = 2 * time.Minute
	adoptionPoll    = 50 * time.Millisecond
	upgradeTimeout  = 3 * time.Minute // a leader first tries to activate a state version after one minute
)

// firstHistoryDays is limits.history_days in a directory that 0.1.0 created.
const firstHistoryDays = 2

// updateConstitution activates [Config.Constitution]. Without one, it upgrades the default constitution of 0.1.0, and
// leaves any other alone.
func (f *Federation) updateConstitution(ctx context.Context) error {
	if f.Constitution == nil {
		return f.upgradeDefault(ctx)
	}

	status, err := f.Nodes[0].Status()
	if err != nil {
		return err
	}
	rules, err := f.addExampleFinder(*operate.MarkAsChosen(f.Constitution, status.Document))
	if err != nil {
		return err
	}

	if rules.Version2 {
		if err := f.awaitVersion2(ctx, f.Nodes[0].Document()); err != nil {
			return err
		}
	}

	f.Adopted, err = f.applyConstitution(ctx, rules)
	return err
}

// awaitVersion2 waits until every region accepts a policy with version: 2. In a directory from 0.1.0, each must first
// activate a newer state version. One that has not would go on allowing calls under the old policy.
func (f *Federation) awaitVersion2(ctx context.Context, doc *federation.Document) error {
	hasOlderNode := func(voters []*node.Node) bool {
		return slices.ContainsFunc(voters, func(n *node.Node) bool {
			status, err := n.Status()
			return err != nil || status.StateVersion.Active < operate.Version2State
		})
	}
	if f.findRegion(doc, hasOlderNode) == "" {
		return nil
	}

	// By default, `bizra dev` shows only errors.
	f.Log.Error("this policy needs a newer state version: waiting a minute or two for the regions to activate it")
	ctx, cancel := context.WithTimeout(ctx, upgradeTimeout)
	defer cancel()

	if err := f.awaitRegions(ctx, doc, hasOlderNode); err != nil {
		return fmt.Errorf("activate state version %d (run `bizra dev` without --constitution, and see "+
			"`bizra status`): %w", operate.Version2State, err)
	}
	return nil
}

// awaitDocument waits until each region has adopted a federation document, or a later one. One voter is enough, because
// a removed voter adopts nothing.
func (f *Federation) awaitDocument(ctx context.Context, doc *federation.Document) error {
	hasAdopted := func(n *node.Node) bool { return n.Document().Version >= doc.Version }
	isBehind := func(voters []*node.Node) bool { return !slices.ContainsFunc(voters, hasAdopted) }
	if err := f.awaitRegions(ctx, doc, isBehind); err != nil {
		return fmt.Errorf("adopt the constitution: %w", err)
	}
	return nil
}

// awaitRegions waits until none of a document's regions is behind.
func (f *Federation) awaitRegions(
	ctx context.Context, doc *federation.Document, isBehind func(voters []*node.Node) bool,
) error {
	for name := f.findRegion(doc, isBehind); name != ""; name = f.findRegion(doc, isBehind) {
		if err := periodic.Sleep(ctx, adoptionPoll); err != nil {
			return fmt.Errorf("wait for region %s: %w", name, err)
		}
	}
	return nil
}

// findRegion returns the first of a document's regions that runs here and whose voters match, or "". A region that was
// removed from the document still runs here.
func (f *Federation) findRegion(doc *federation.Document, matches func(voters []*node.Node) bool) string {
	for _, name := range doc.RegionNames() {
		if voters := f.voters[name]; len(voters) > 0 && matches(voters) {
			return name
		}
	}
	return ""
}

func (f *Federation) upgradeDefault(ctx context.Context) error {
	builtIn, err := constitution.Default()
	if err != nil {
		return err
	}

	active := f.Nodes[0].Document().Constitution
	if active.Limits.HistoryDays != firstHistoryDays {
		return nil
	}
	active.Limits.HistoryDays = builtIn.Limits.HistoryDays

	plain := active
	plain.Finders = nil // [create] adds one
	if !constitution.IsFirstDefault(plain.PolicyHash()) {
		return nil
	}

	upgraded, err := active.WithUndeclaredRule()
	if err == nil {
		_, err = f.applyConstitution(ctx, upgraded)
	}
	return err
}

// applyConstitution activates rules as the operators of a real federation would: a quorum of the regions approves the
// next federation document. It returns when all nodes have adopted that.
func (f *Federation) applyConstitution(ctx context.Context, rules *constitution.Constitution) (changed bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, adoptionTimeout)
	defer cancel()

	// A proposal that was approved just before the last stop may become the next version instead. Then try again.
	for {
		was := f.Nodes[0].Document()
		next, err := operate.WithConstitution(was, rules)
		if err != nil {
			return changed, err
		}
		if next == nil {
			// The last run may have stopped before every region had adopted it.
			return changed, f.awaitDocument(ctx, was)
		}

		hasNextVersion := func(n *node.Node) bool { return n.Document().Version >= next.Version }
		if err := f.approveByQuorum(ctx, was, next); err != nil && !slices.ContainsFunc(f.Nodes, hasNextVersion) {
			return changed, err
		}

		isBehind := func(n *node.Node) bool { return !hasNextVersion(n) }
		hasNodeBehind := func(voters []*node.Node) bool { return slices.ContainsFunc(voters, isBehind) }
		if err := f.awaitRegions(ctx, next, hasNodeBehind); err != nil {
			return changed, fmt.Errorf("adopt the constitution: %w", err)
		}
		changed = true
	}
}

// addExampleFinder adds the finder of the pattern example, whose generated key the user's file does not list.
// If the key file was deleted, it generates a new key.
func (f *Federation) addExampleFinder(rules constitution.Constitution) (*constitution.Constitution, error) {
	// One more finder would make a valid file invalid.
	if len(rules.Finders) == constitution.FindersMax {
		return &rules, nil
	}

	key, err := openKey(filepath.Join(f.Dir, fileFinderKey))
	if err != nil {
		return nil, err
	}

	finders := append([]string{fmt.Sprintf("%x", key.Public())}, rules.Finders...)
	slices.Sort(finders)
	rules.Finders = slices.Compact(finders)
	return &rules, nil
}

func (f *Federation) approveByQuorum(ctx context.Context, was, next *federation.Document) (err error) {
	for _, region := range was.Regions[:federation.DecisionQuorum(len(was.Regions))] {
		// Only a version 2 policy reads Upgraded, and [Federation.awaitVersion2] has then checked these regions.
		operator := &operate.Operator{Client: f.clients[region.Name], Upgraded: slices.Collect(maps.Keys(f.voters))}
		if operator.Key, err = f.operatorKey(region.Name); err != nil {
			return err
		}
		if _, err := operator.Propose(ctx, was, next); err != nil {
			return fmt.Errorf("approve the constitution in region %s: %w", region.Name, err)
		}
	}
	return nil
}
