package operate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
)

// Operator performs administrative actions on a region.
type Operator struct {
	Client *client.Client // client for a node in the region
	Key    pci.Signer

	// DropsUpTo is the ledger size up to which [Operator.Propose] accepts that a readmission drops attested entries.
	// With 0, the region votes for a readmission only if that keeps every entry that the region has voted for.
	DropsUpTo int64

	// Upgraded lists the regions in which the caller has seen [Version2State] active. They need not report a version.
	Upgraded []string

	// A region may require multiple operators to change its federation document or voters, or to erase attachments.
	// Signed holds the signatures from another operator's [MissingSignaturesError], and Cosigners lists additional keys
	// that sign locally. Both may be nil.
	Signed    *federation.Cosigners
	Cosigners []pci.Signer

	// Confirm returns an error if the operator does not trust the federation document with the given digest. If Confirm
	// is nil, the node is trusted.
	Confirm func(ctx context.Context, digest [32]byte) error

	Logf     func(format string, args ...any) // receives notices for the operator; may be nil
	Accepted func(Action)                     // called for each action that the region accepts; may be nil
}

// ErrCosignature indicates that a signature in [Operator.Signed] is for a different action.
var ErrCosignature = errors.New("invalid signature")

// MissingSignaturesError indicates that more operators must sign an action. Nothing was submitted.
type MissingSignaturesError struct {
	Federation, Region string
	Needed, Have       int64
	Signed             *federation.Cosigners // for the next operator
	// Leaves is the key of the voter being removed or replaced. The next operator must identify the voter by this key,
	// because a dishonest node could assign the same name to another voter.
	Leaves string
}

func (e *MissingSignaturesError) Error() string {
	return fmt.Sprintf("region %s of %s requires %d operator signatures for this change and has %d",
		e.Region, e.Federation, e.Needed, e.Have)
}

// Do is like [Action.Submit] but includes all operator signatures that the action requires.
//
// The error is a [*MissingSignaturesError] if more operators must sign. It matches [ErrCosignature] if
// [Operator.Signed] is for a different action, or [ErrDenied] if the region denies the action.
func (o *Operator) Do(ctx context.Context, a Action) (*outcome.Receipt, error) {
	r, err := o.cosignAndSubmit(ctx, a)

	// Only the region knows whether one of its rules trusts a name or a team in the action.
	if r != nil && r.Reason == grant.ReasonTrusted && !a.needsCosigners {
		o.logf("a rule trusts a name or team in this change, so it requires as many operators as changing the rule")
		a.needsCosigners = true
		r, err = o.cosignAndSubmit(ctx, a)
	}

	if err == nil && o.Accepted != nil {
		o.Accepted(a)
	}
	return r, err
}

func (o *Operator) cosignAndSubmit(ctx context.Context, a Action) (*outcome.Receipt, error) {
	a.Data = maps.Clone(a.Data) // it gets the signatures
	if err := o.cosign(ctx, a); err != nil {
		return nil, err
	}
	return a.Submit(ctx, o.Client, client.Operator(o.Key))
}

func (o *Operator) logf(format string, args ...any) {
	if o.Logf != nil {
		o.Logf(format, args...)
	}
}

// hasEarlierSignatures reports whether the operator adds to signatures that other operators have collected.
func (o *Operator) hasEarlierSignatures() bool {
	return o.Signed != nil && len(o.Signed.Signatures) > 0
}

// cosign adds the signatures of further operators to an action's data, if the action and the region require them. It
// returns a [*MissingSignaturesError] if there are too few, and [ErrCosignature] if one is invalid.
func (o *Operator) cosign(ctx context.Context, act Action) error {
	if op, _ := act.Data["op"].(string); !act.needsCosigners && !action.NeedsOperatorQuorum(act.Name, op) {
		return nil
	}

	doc, region, err := ActiveDocument(ctx, o.Client)
	if err != nil {
		return err
	}

	own, ok := doc.Region(region)
	if !ok || own.OperatorsNeeded < 2 || !own.IsOperator(o.Key.Public()) { // the recovery key needs no cosigners
		return nil
	}

	signed := &federation.Cosigners{AtMillis: time.Now().UnixMilli()}
	if o.hasEarlierSignatures() {
		signed.AtMillis = o.Signed.AtMillis
		signed.Signatures = slices.Clone(o.Signed.Signatures)
		o.logf("signing for region %s of federation %s (cosigners: %d)", region, doc.Name, len(signed.Signatures))
	}

	for _, k := range o.Cosigners {
		if !own.IsOperator(k.Public()) {
			return fmt.Errorf("--cosigner: the key %v does not belong to an operator of region %s: "+
				"list operators with `bizra federation show`", federation.Key(k.Public()), region)
		}
	}

	if err := doc.Cosign(region, act.Name, act.Data, signed, o.Cosigners...); err != nil {
		return err
	}

	data, err := pci.FromGo(act.Data)
	if err != nil {
		return err
	}

	operators := doc.ValidCosigners(region, act.Name, data, signed)
	if len(operators) < len(signed.Signatures) {
		return ErrCosignature
	}

	// This operator counts by signing the proof. A cosignature is needed only if another operator will submit it.
	hasCosigned := slices.Contains(operators, o.Key.Public())
	if !hasCosigned {
		operators = append(operators, o.Key.Public())
	}
	if int64(len(operators)) >= own.OperatorsNeeded {
		return nil
	}
	if !hasCosigned {
		if err := doc.Cosign(region, act.Name, act.Data, signed, o.Key); err != nil {
			return err
		}
	}

	return &MissingSignaturesError{
		Federation: doc.Name,
		Region:     region,
		Needed:     own.OperatorsNeeded,
		Have:       int64(len(operators)),
		Signed:     signed,
		Leaves:     act.leavingVoter(),
	}
}
