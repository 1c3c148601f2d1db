package computemarket

import (
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// A step that requires a resource reserves its units until the next step replaces its tip, for at most
// [market.ReservationMillis]. The time limit also covers sessions that are abandoned or expire. Each owner has one
// record with its reservations. A second record leads from the tip to the owner, because an agent of another owner may
// take the next step.
//
// A reservation outlives its license, because the call is still running. Otherwise an owner could release units, buy
// them back, and use them again.

// sweptReservationsMax is the number of reservations after which a settlement sweeps no further owners, so that it fits
// in one commit. The license gate does not depend on the sweep: it drops expired reservations before it counts.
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

// EndReservations ends the reservations of the tips that a step replaces.
func (x *Exchange) EndReservations(ex *module.Exec, step *session.Step) error {
	if opened, err := x.open(ex); err != nil || opened == nil {
		return err
	}

	for _, tip := range replacedTips(step) {
		if err := endReservation(ex, tip); err != nil {
			return err
		}
	}
	return nil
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
func endReservation(ex *module.Exec, tip session.Hash) error {
	key := reservingTipKey(tip)
	var owner string
	if found, err := kv.Load(ex.Tx, key, &owner); err != nil || !found {
		return err
	}

	rec, err := loadReservations(ex, owner)
	if err != nil {
		return err
	}

	ex.Tx.Delete(key)
	rec.Calls = slices.DeleteFunc(rec.Calls, func(call reservation) bool { return call.Tip == tip })
	return saveReservations(ex, rec)
}

// Reserve reserves licensed units of the agent's owner for a step. If the owner has too few unreserved units, it denies
// the step and sets out.Unlicensed.
func (x *Exchange) Reserve(
	ex *module.Exec, agent *registry.Agent, step *session.Step, required effect.Resource, out *outcome.Details,
) error {
	opened, err := x.open(ex)
	if err != nil {
		return err
	}

	// All regions share the constitution, which can declare a resource although this one has no market.
	if opened == nil {
		out.Unlicensed = &outcome.Unlicensed{Owner: agent.Owner, Resource: required.Kind, Asked: required.Quantity}
		return module.Deny(pci.RejectADLInvalidTx, ReasonUnlicensed)
	}
	if err := checkNotSelfRegistered(ex, agent, nil); err != nil {
		return err
	}

	owner := agent.Owner
	rec, err := loadReservations(ex, owner)
	if err != nil {
		return err
	}

	held, err := opened.Units(ex.Now.Log, owner)
	if err != nil {
		return fmt.Errorf("look up licenses: %w", err)
	}

	reserved := dropExpired(ex, rec)
	if required.Quantity > held[required.Kind]-reserved[required.Kind] {
		out.Unlicensed = &outcome.Unlicensed{
			Owner:    owner,
			Resource: required.Kind,
			Asked:    required.Quantity,
			Held:     held[required.Kind],
			Reserved: reserved[required.Kind],
		}
		return module.Deny(pci.RejectADLInvalidTx, ReasonUnlicensed)
	}

	// A terminated node is not a tip, so no step could end its reservation.
	if step.To == session.Terminated {
		return saveReservations(ex, rec)
	}
	if len(rec.Calls) >= market.ReservationsMax {
		return module.Deny(pci.RejectADLInvalidTx, string(market.ReasonReservationsMax))
	}

	rec.Calls = append(rec.Calls, reservation{
		Tip:         step.Digest,
		Resource:    required.Kind,
		Units:       required.Quantity,
		UntilMillis: ex.Now.Log + market.ReservationMillis,
	})
	if err := kv.Save(ex.Tx, reservingTipKey(step.Digest), owner); err != nil {
		return err
	}
	return saveReservations(ex, rec)
}

// dropExpired removes the expired reservations, and returns the units that stay reserved. The caller must store the
// record.
func dropExpired(ex *module.Exec, rec *reservations) (reserved [market.ResourceCount]int64) {
	kept := rec.Calls[:0]
	for _, call := range rec.Calls {
		if ex.Now.Log >= call.UntilMillis {
			ex.Tx.Delete(reservingTipKey(call.Tip))
			continue
		}

		reserved[call.Resource] += call.Units
		kept = append(kept, call)
	}

	rec.Calls = kept
	return reserved
}

// sweepReservations removes expired reservations when an epoch is settled, up to about [sweptReservationsMax].
func sweepReservations(ex *module.Exec) error {
	errEnough := errors.New("enough for one epoch")
	var owners []string
	seen := 0
	err := kv.Each(ex.Tx, stateReservations, func(rec reservations) error {
		owners = append(owners, rec.Owner)
		seen += len(rec.Calls)
		if seen >= sweptReservationsMax {
			return errEnough
		}
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) {
		return err
	}

	for _, owner := range owners {
		rec, err := loadReservations(ex, owner)
		if err != nil {
			return err
		}

		dropExpired(ex, rec)
		if err := saveReservations(ex, rec); err != nil {
			return err
		}
	}
	return nil
}

// loadReservations returns an owner's record, which is empty if the state has none.
func loadReservations(ex *module.Exec, owner string) (*reservations, error) {
	rec := &reservations{Owner: owner}
	if _, err := kv.Load(ex.Tx, stateReservations.Key(owner), rec); err != nil {
		return nil, err
	}

	for _, call := range rec.Calls {
		if call.Resource >= market.ResourceCount {
			return nil, fmt.Errorf("%w: owner %q reserves %v", market.ErrRecords, owner, call.Resource)
		}
	}
	return rec, nil
}

// saveReservations stores an owner's record, or deletes it if no reservations remain.
func saveReservations(ex *module.Exec, rec *reservations) error {
	key := stateReservations.Key(rec.Owner)
	if len(rec.Calls) == 0 {
		ex.Tx.Delete(key)
		return nil
	}
	return kv.Save(ex.Tx, key, rec)
}
