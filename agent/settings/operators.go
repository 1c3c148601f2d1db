package settings

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

// Operators are the operators of a home's region.
type Operators struct {
	region    string
	documents []*federation.Document // at least one, oldest first
}

// Operators returns the operators in the federation documents from version oldest on. It fails unless it can verify
// version latest. A home without a trust root believes its node's active document, as it does for the rules.
func (s *Settings) Operators(ctx context.Context, region *client.Client, oldest, latest int64) (*Operators, error) {
	policy, err := s.Refresh(ctx) // it follows the documents
	if err != nil {
		return nil, err
	}
	documents, err := s.trustedDocuments(ctx, region)
	if err != nil {
		return nil, err
	}

	newest := documents[len(documents)-1].Version
	if newest < latest {
		return nil, errors.New("the region's latest federation document is not verified yet")
	}

	isOutdated := func(d *federation.Document) bool { return d.Version < min(oldest, newest) }
	operators := &Operators{region: policy.Region, documents: slices.DeleteFunc(documents, isOutdated)}
	if root := s.trustRoot(); root != nil {
		operators.region = root.Region
	}
	return operators, nil
}

// trustedDocuments returns at least one federation document, oldest first.
func (s *Settings) trustedDocuments(ctx context.Context, region *client.Client) (all []*federation.Document, _ error) {
	if s.trustRoot() == nil {
		active, _, err := operate.ActiveDocument(ctx, region)
		return []*federation.Document{active}, err
	}

	verified, err := s.verifiedChain()
	if err != nil {
		return nil, err
	}
	for _, document := range verified.lightClient.Documents() {
		all = append(all, document.Federation())
	}
	return all, nil
}

// HaveSigned reports whether enough of the operators have signed a proof for their region.
func (o *Operators) HaveSigned(proof *pci.Envelope) bool {
	areEnough := func(d *federation.Document) bool { return d.CheckOperators(o.region, proof, nil) == nil }
	isForRegion := proof.Payload.Data.At("region").String() == o.region
	return isForRegion && slices.ContainsFunc(o.documents, areEnough) && proof.Verify() == nil
}

// TimestampWindow returns how far the time of a proof can be from the region's.
func (o *Operators) TimestampWindow() time.Duration {
	millis := o.documents[len(o.documents)-1].Constitution.Thresholds.TimestampWindowMillis
	return time.Duration(millis) * time.Millisecond
}
