package operate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

func digestOf(d *federation.Document) string { return fmt.Sprintf("%x", d.Digest()) }

// ActiveDocument returns the federation document of the node's region, and the name of the region. It trusts the node.
func ActiveDocument(ctx context.Context, c *client.Client) (d *federation.Document, region string, err error) {
	f, err := c.Federation(ctx)
	if err != nil {
		return nil, "", err
	}
	if d, err = federation.Parse(f.Document); err != nil {
		return nil, "", fmt.Errorf("the node's federation document: %w", err)
	}
	return d, f.Region, nil
}

// ProposedDocument returns the proposed federation document whose digest starts with the given prefix.
func ProposedDocument(ctx context.Context, c *client.Client, digits string) (*federation.Document, error) {
	st, err := c.FederationStatus(ctx)
	if err != nil {
		return nil, err
	}

	found := slices.DeleteFunc(st.Proposals, func(p wire.Proposal) bool {
		return !strings.HasPrefix(p.Digest, digits)
	})
	if len(found) == 0 {
		return nil, usage.Errorf("no proposed federation document has a digest starting with %q: "+
			"list them with `bizra federation show` (new proposals take a few seconds to arrive)", digits)
	}
	if len(found) > 1 {
		return nil, usage.Errorf("%d proposed federation documents match the digest prefix %q: use more digits",
			len(found), digits)
	}
	return DocumentByDigest(ctx, c, found[0].Digest)
}

// DocumentByDigest fetches the federation document with the given digest and verifies that it matches.
func DocumentByDigest(ctx context.Context, c *client.Client, digest string) (*federation.Document, error) {
	text, err := c.DocumentText(ctx, digest)
	if err != nil {
		return nil, err
	}

	d, err := federation.Parse(text)
	if err == nil && digestOf(d) != digest {
		err = errors.New("digest mismatch")
	}
	if err != nil {
		return nil, fmt.Errorf("the node's copy of federation document %s: %w", digest, err)
	}
	return d, nil
}

// Proposal is the result of [Operator.Propose].
type Proposal struct {
	Receipt  *outcome.Receipt
	Active   bool     // the region adopted the document on its own
	Approved []string // if not Active, the regions known to have approved it
}

// Propose activates the next federation document. In a multi-region federation, it instead approves the document on
// behalf of the operator's region. A removal is required for each of that region's
// [federation.Document.RemovedOperators]. Propose returns the errors of [Operator.Do] and [CheckAdopted].
func (o *Operator) Propose(
	ctx context.Context, current, next *federation.Document, removals ...entry.Removal,
) (Proposal, error) {
	// The operator has seen only the changes, and signs all that next takes over from current.
	if o.Confirm != nil {
		if err := o.Confirm(ctx, current.Digest()); err != nil {
			return Proposal{}, err
		}
	}

	if next.Constitution.Version2 && !current.Constitution.Version2 {
		if err := o.CheckVersion2(ctx); err != nil {
			return Proposal{}, err
		}
	}

	digest := digestOf(next)
	send := func(actionName string) (*outcome.Receipt, error) {
		data := map[string]any{"version": next.Version, "digest": digest}
		entry.SetRemovals(data, removals)
		if o.DropsUpTo > 0 {
			data[entry.FieldDropsUpTo] = o.DropsUpTo
		}
		return o.Do(ctx, Action{Name: actionName, Data: data, document: next.Canonical()})
	}

	if len(current.Regions) == 1 {
		r, err := send(action.FederationAdopt)
		return Proposal{Receipt: r, Active: err == nil}, err
	}

	r, err := send(action.FederationApprove)
	if err != nil {
		return Proposal{Receipt: r}, err
	}

	approved := []string{r.Region}
	if st, err := o.Client.FederationStatus(ctx); err == nil { // without it, the list is only less complete
		for _, p := range st.Proposals {
			if p.Digest == digest {
				approved = slices.DeleteFunc(p.Approved, func(name string) bool { return name == r.Region })
				approved = append(approved, r.Region)
			}
		}
		if st.Version >= next.Version {
			return Proposal{Receipt: r, Approved: current.RegionNames()}, CheckAdopted(ctx, o.Client, next)
		}
	}

	return Proposal{Receipt: r, Approved: approved}, nil
}

// CheckAdopted returns an error unless the active federation document is next. Call it once the region has left
// the version that next was made from.
func CheckAdopted(ctx context.Context, c *client.Client, next *federation.Document) error {
	active, _, err := ActiveDocument(ctx, c)
	if err != nil {
		return err
	}
	if active.Digest() == next.Digest() {
		return nil
	}
	return fmt.Errorf("your change was not applied, because the regions have just adopted another one as version %d "+
		"of the federation document: review it with `bizra federation show`, then run this command again",
		active.Version)
}

// Restart activates a result of [federation.Document.Without] in the operator's region, without a quorum. Every
// remaining region must do the same, and every verifier must pin next. Key must be the region's recovery key, and
// Client must use a voter's local socket. Restart returns the same errors as [Operator.Do].
func (o *Operator) Restart(ctx context.Context, next *federation.Document) (*outcome.Receipt, error) {
	data := map[string]any{"version": next.Version, "digest": digestOf(next), entry.FieldRestart: true}
	return o.Do(ctx, Action{Name: action.FederationAdopt, Data: data, document: next.Canonical()})
}

// MarkAsChosen returns the constitution to propose when an operator applies rules. If they could pass for a
// constitution that 0.1.0 has left, it adds the label of [constitution.UndeclaredRule], which decides nothing by
// itself. That ends [wire.DocumentStatus.PolicyOutdated], and keeps guards from adding the rule.
func MarkAsChosen(rules *constitution.Constitution, active wire.DocumentStatus) *constitution.Constitution {
	involvesFirst := constitution.IsFirstDefault(active.PolicyHash) || constitution.IsFirstDefault(rules.PolicyHash())
	if active.PolicyOutdated || involvesFirst {
		return rules.WithUndeclaredLabel()
	}
	return rules
}

// WithConstitution returns the next version of a federation document with a different constitution, preserving the
// setting for registering unknown agents. It returns nil if that constitution is already active.
func WithConstitution(current *federation.Document, rules *constitution.Constitution) (*federation.Document, error) {
	next := current.Next()
	next.Constitution = *rules
	next.Constitution.Limits.OpenRegistration = current.Constitution.Limits.OpenRegistration
	if next.Constitution.PolicyHash() == current.Constitution.PolicyHash() {
		return nil, nil //nolint:nilnil // nothing changes
	}
	return next, usage.Mark(errors.Join(next.Check(), current.CheckSuccessor(next)))
}
