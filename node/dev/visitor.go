package dev

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"

	"github.com/bizra/bizra/fsm/grant"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/approver"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

// The visitor is an approver for the example agents whose calls wait. The user's own agent has another owner.
const (
	visitorOwner = "globex"
	visitorTeam  = "finance"
)

// visitor lets whoever opens the pages of a region decide about the calls of the example agents. No other node ever
// holds an approver's key.
type visitor struct {
	desk atomic.Pointer[approver.Desk] // nil until the region has the key
}

// Waiting lists the calls of the region.
func (v *visitor) Waiting(ctx context.Context, id string, countMax int) (approver.List, error) {
	if desk := v.desk.Load(); desk != nil {
		return desk.Waiting(ctx, id, countMax)
	}
	return approver.List{}, nil
}

// Decide signs a decision about a call that Waiting has returned.
func (v *visitor) Decide(ctx context.Context, call *approver.Call, d approver.Decision, ask approver.Passphrase) error {
	return v.desk.Load().Decide(ctx, call, d, ask)
}

// admitVisitors registers a key for the visitor of each region that has one.
func (f *Federation) admitVisitors(ctx context.Context) error {
	for region, guest := range f.visitors {
		key, err := f.registerVisitor(ctx, region)
		if err != nil {
			return fmt.Errorf("register the approver for visitors in region %s: %w", region, err)
		}

		guest.desk.Store(&approver.Desk{
			Region: f.clients[region],
			Public: new(key.Public()),
			Open:   func(approver.Passphrase) (pci.Signer, error) { return key, nil },
			All:    true,
		})
	}
	return nil
}

func (f *Federation) registerVisitor(ctx context.Context, region string) (pci.Signer, error) {
	key, err := openKey(filepath.Join(f.Dir, "example-visitor-"+region+".key"))
	if err != nil {
		return nil, err
	}

	id := grant.ApproverID(key.Public())
	if _, err := f.clients[region].Agent(ctx, id); !errors.Is(err, client.ErrNotFound) {
		return key, err
	}

	operator, err := f.operatorKey(region)
	if err != nil {
		return nil, err
	}

	_, err = operate.RegisterAgent(operate.Agent{
		ID:       id,
		Type:     pci.AgentPAT,
		Owner:    visitorOwner,
		Teams:    []string{visitorTeam},
		Key:      key.Public(),
		Approver: true,
	}).Submit(ctx, f.clients[region], client.Operator(operator))
	return key, err
}
