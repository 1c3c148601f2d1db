package fsm

import (
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

func (a *parsedAction) readReopen(data *pci.Object) { a.generation = documents.ReadGeneration(data) }

func (m *Machine) reopenRegion(eval *evaluation) error {
	return documents.Reopen(m.exec(), eval.act.generation)
}

// checkOperatorsOnly denies a proof that a recovered region does not take before region.reopen. The same proof may be
// sent again later.
func (m *Machine) checkOperatorsOnly(eval *evaluation) error {
	if m.servesAll {
		return nil
	}

	recovered, err := documents.LoadRecovery(m.txn)
	if err != nil {
		return err
	}
	if !recovered.OperatorsOnly {
		m.servesAll = true
		return nil
	}

	// A recovery closes all invitations, so an open one is new. With it, an operator who has lost a login gets another.
	key := eval.env.Sender.PublicKey
	if m.region.IsOperator(key) || m.region.IsRecoveryKey(key) || eval.act.senders == action.Invitations {
		return nil
	}
	return module.Deny(pci.RejectRateLimited, documents.ReasonRecovered)
}
