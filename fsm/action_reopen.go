package fsm

import (
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

func (a *parsedAction) readReopen(data *pci.Object) { a.generation = documents.ReadGeneration(data) }

func (m *Machine) reopenRegion(eval *evaluation) error {
	return documents.Reopen(m.exec(), eval.act.generation)
}

// checkOperatorsOnly denies proofs from anyone but operators after a disaster recovery, until an operator reopens the
// region with region.reopen. The recovery may have lost entries that revoked the sender's access. A denied proof can be
// resubmitted later.
func (m *Machine) checkOperatorsOnly(eval *evaluation) error {
	if m.isOpenToAll {
		return nil
	}

	recovery, err := documents.LoadRecovery(m.txn)
	if err != nil {
		return err
	}
	if !recovery.OperatorsOnly {
		// Cache the result, which only another recovery can change.
		m.isOpenToAll = true
		return nil
	}

	key := eval.env.Sender.PublicKey
	if m.region.IsOperator(key) || m.region.IsRecoveryKey(key) {
		return nil
	}

	// The proof redeems an invitation. A recovery closes all invitations with a use count, so an open one was issued
	// afterward. Accept it, so that an operator who has lost a login can get another. A reusable invitation stays open,
	// and may have been revoked in a lost entry.
	if eval.act.allowedSenders == action.Invitations {
		invitation, err := registry.FindGrant(m.exec(), eval.env, action.Invitations)
		if err != nil || !invitation.Grant.Reusable {
			return err
		}
	}
	return module.Deny(pci.RejectRateLimited, documents.ReasonRecovered)
}
