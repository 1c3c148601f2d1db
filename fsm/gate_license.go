package fsm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// A step that names a resource reserves its units until its tip moves on, for at most [market.ReservationMillis]. The
// time limit also covers sessions that are abandoned or expire. Each owner has one record with its reservations. A
// second record leads from the tip to the owner, because an agent of another owner may take the next step.
//
// A reservation outlives its license, because the call is still running. Otherwise an owner could release units, buy
// them back, and use them again.

// sweptReservationsMax is the number of reservations after which an epoch looks at no further owner, so that it fits in
// one commit. The gate does not depend on the sweep: it drops expired reservations before it counts.
const sweptReservationsMax = 1 << 14

// reservations is the record of an owner whose units are in use.
type reservations struct {
	_     struct{} `cbor:",toarray"`
	Owner string
	Calls []reservation // oldest first
}

type reservation struct {
	_           struct{} `cbor:",toarray"`
	Tip         session.Hash
	Resource    market.Resource
	Units       int64
	UntilMillis int64 // log time
}

func reservingTipKey(tip session.Hash) []byte { return stateReservingTip.Key(string(tip[:])) }

// checkLicenses is the License gate. It ends the reservations of the tips that a step replaces, and then reserves the
// units that the step names. So a call can reuse the units of the call before it. A denial undoes both.
func (m *Machine) checkLicenses(eval *evaluation) error {
	mk, err := m.openMarket()
	if err != nil || mk == nil {
		return err
	}

	for _, tip := range replacedTips(&eval.act.step) {
		if err := m.endReservation(tip); err != nil {
			return err
		}
	}

	if eval.act.call.Needs.Quantity == 0 {
		return nil
	}
	defer m.leave(m.enter(LayerMarket))

	if err := m.checkTraders(eval); err != nil {
		return err
	}
	return m.reserve(mk, eval)
}

// replacedTips returns the nodes that are no longer tips after a step.
func replacedTips(step *session.Step) []session.Hash {
	switch step.Type {
	case session.Branch:
		return nil
	case session.Merge:
		return step.Heads
	default:
		return []session.Hash{step.StateHash}
	}
}

// endReservation ends the reservation of a tip, if it has one.
func (m *Machine) endReservation(tip session.Hash) error {
	key := reservingTipKey(tip)
	var owner string
	if found, err := kv.Load(m.scratch, key, &owner); err != nil || !found {
		return err
	}

	rec, err := m.reservationsOf(owner)
	if err != nil {
		return err
	}

	m.scratch.Delete(key)
	rec.Calls = slices.DeleteFunc(rec.Calls, func(call reservation) bool { return call.Tip == tip })
	return m.putReservations(rec)
}

// reserve reserves the units that a step names, or denies the step.
func (m *Machine) reserve(mk *market.Market, eval *evaluation) error {
	owner := eval.sender.Agent.Owner
	rec, err := m.reservationsOf(owner)
	if err != nil {
		return err
	}

	held, err := mk.Units(eval.at.Log, owner)
	if err != nil {
		return fmt.Errorf("look up licenses: %w", err)
	}

	needs := eval.act.call.Needs
	reserved := m.dropExpired(rec, eval.at.Log)
	if needs.Quantity > held[needs.Kind]-reserved[needs.Kind] {
		eval.out.Unlicensed = &outcome.Unlicensed{
			Owner:    owner,
			Resource: needs.Kind,
			Asked:    needs.Quantity,
			Held:     held[needs.Kind],
			Reserved: reserved[needs.Kind],
		}
		return module.Deny(pci.RejectADLInvalidTx, reasonUnlicensed)
	}

	// A terminated node is not a tip, so no step could end its reservation.
	step := &eval.act.step
	if step.To == session.Terminated {
		return m.putReservations(rec)
	}
	if len(rec.Calls) >= market.ReservationsMax {
		return module.Deny(pci.RejectADLInvalidTx, string(market.ReasonReservationsMax))
	}

	rec.Calls = append(rec.Calls, reservation{
		Tip:         step.Digest,
		Resource:    needs.Kind,
		Units:       needs.Quantity,
		UntilMillis: eval.at.Log + market.ReservationMillis,
	})
	if err := kv.Save(m.scratch, reservingTipKey(step.Digest), owner); err != nil {
		return err
	}
	return m.putReservations(rec)
}

// dropExpired removes the expired reservations, and returns the units that stay reserved. The caller must store the
// record.
func (m *Machine) dropExpired(rec *reservations, logTime int64) (reserved [market.ResourceCount]int64) {
	kept := rec.Calls[:0]
	for _, call := range rec.Calls {
		if logTime >= call.UntilMillis {
			m.scratch.Delete(reservingTipKey(call.Tip))
			continue
		}

		reserved[call.Resource] += call.Units
		kept = append(kept, call)
	}

	rec.Calls = kept
	return reserved
}

// sweepReservations removes expired reservations after an epoch.
func (m *Machine) sweepReservations(logTime int64) error {
	enough := errors.New("enough for one epoch")
	var owners []string
	seen := 0
	err := kv.Each(m.scratch, stateReservations, func(rec reservations) error {
		owners = append(owners, rec.Owner)
		seen += len(rec.Calls)
		if seen >= sweptReservationsMax {
			return enough
		}
		return nil
	})
	if err != nil && !errors.Is(err, enough) {
		return err
	}

	for _, owner := range owners {
		rec, err := m.reservationsOf(owner)
		if err != nil {
			return err
		}

		m.dropExpired(rec, logTime)
		if err := m.putReservations(rec); err != nil {
			return err
		}
	}
	return nil
}

// reservationsOf returns an owner's record, which is empty if the state has none.
func (m *Machine) reservationsOf(owner string) (*reservations, error) {
	rec := &reservations{Owner: owner}
	if _, err := kv.Load(m.scratch, stateReservations.Key(owner), rec); err != nil {
		return nil, err
	}

	for _, call := range rec.Calls {
		if call.Resource >= market.ResourceCount {
			return nil, fmt.Errorf("%w: owner %q reserves %v", market.ErrRecords, owner, call.Resource)
		}
	}
	return rec, nil
}

func (m *Machine) putReservations(rec *reservations) error {
	key := stateReservations.Key(rec.Owner)
	if len(rec.Calls) == 0 {
		m.scratch.Delete(key)
		return nil
	}
	return kv.Save(m.scratch, key, rec)
}
