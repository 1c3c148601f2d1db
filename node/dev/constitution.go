package dev

import (
	"context"
	"fmt"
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
)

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

	f.Adopted, err = f.applyConstitution(ctx, rules)
	return err
}

func (f *Federation) upgradeDefault(ctx context.Context) error {
	builtIn, err := constitution.Default()
	if err != nil {
		return err
	}

	// Leave out the settings that [create] adds.
	active := f.Nodes[0].Document().Constitution
	plain := active
	plain.Limits.HistoryDays = builtIn.Limits.HistoryDays
	plain.Finders = nil
	if active.Limits.HistoryDays != keepDays || !constitution.IsFirstDefault(plain.PolicyHash()) {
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
		if err != nil || next == nil {
			return changed, err
		}

		hasNextVersion := func(n *node.Node) bool { return n.Document().Version >= next.Version }
		if err := f.approveByQuorum(ctx, was, next); err != nil && !slices.ContainsFunc(f.Nodes, hasNextVersion) {
			return changed, err
		}

		isBehind := func(n *node.Node) bool { return !hasNextVersion(n) }
		for slices.ContainsFunc(f.Nodes, isBehind) {
			if err := periodic.Sleep(ctx, adoptionPoll); err != nil {
				return changed, fmt.Errorf("wait for the regions to adopt the constitution: %w", err)
			}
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
		operator := &operate.Operator{Client: f.clients[region.Name], IsOneProgram: true}
		if operator.Key, err = f.operatorKey(region.Name); err != nil {
			return err
		}
		if _, err := operator.Propose(ctx, was, next); err != nil {
			return fmt.Errorf("approve the constitution in region %s: %w", region.Name, err)
		}
	}
	return nil
}
