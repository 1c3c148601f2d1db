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

// applyConstitution activates [Config.Constitution] as the operators of a real federation would: a quorum of the
// regions approves the next federation document. It returns when all nodes have adopted that.
func (f *Federation) applyConstitution(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, adoptionTimeout)
	defer cancel()

	rules, err := f.addExampleFinder(*f.Constitution)
	if err != nil {
		return err
	}

	// A proposal that was approved just before the last stop may become the next version instead. Then try again.
	for {
		was := f.Nodes[0].Document()
		next, err := operate.WithConstitution(was, rules)
		if err != nil || next == nil {
			return err
		}

		hasNextVersion := func(n *node.Node) bool { return n.Document().Version >= next.Version }
		if err := f.approveByQuorum(ctx, was, next); err != nil && !slices.ContainsFunc(f.Nodes, hasNextVersion) {
			return err
		}

		isBehind := func(n *node.Node) bool { return !hasNextVersion(n) }
		for slices.ContainsFunc(f.Nodes, isBehind) {
			if err := periodic.Sleep(ctx, adoptionPoll); err != nil {
				return fmt.Errorf("wait for the regions to adopt the constitution: %w", err)
			}
		}
		f.Adopted = true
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
		operator := &operate.Operator{Client: f.clients[region.Name]}
		if operator.Key, err = f.operatorKey(region.Name); err != nil {
			return err
		}
		if _, err := operator.Propose(ctx, was, next); err != nil {
			return fmt.Errorf("approve the constitution in region %s: %w", region.Name, err)
		}
	}
	return nil
}
