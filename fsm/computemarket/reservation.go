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

// EndReservations releases the licensed compute units that a session's running calls have reserved, when step ends
// those calls. A reservation belongs to a tip, the latest step of a branch of the session, and lasts until another step
// replaces that tip.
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

// replacedTips returns the hashes of the session's tips that a step replaces. A branch keeps the tip that it extends, a
// merge replaces all that it joins, and any other step replaces the one that it extends.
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

// endReservation releases the licensed compute units that a running call has reserved, if any. tip is the hash of the
// session step that started the call. An index leads from it to the owner whose record has the reservation.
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

// Reserve reserves compute units for the call that a session step starts, out of those that the agent's owner has
// licensed in the market. They stay reserved until the next step, or for at most [market.ReservationMillis]. If the
// owner has too few unreserved units, it denies the step and sets out.Unlicensed.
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

	held, err := opened.Units(ex.Now.LogMillis, owner)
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

	// No step can follow one that terminates its session, so none could end a reservation. Store only the removal of
	// the expired ones.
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
		UntilMillis: ex.Now.LogMillis + market.ReservationMillis,
	})

	// Index the owner by this step, the session's new tip, because an agent of another owner may take the next step.
	if err := kv.Save(ex.Tx, reservingTipKey(step.Digest), owner); err != nil {
		return err
	}
	return saveReservations(ex, rec)
}

// dropExpired removes an owner's expired reservations of compute units, along with their index keys, and returns the
// units of each resource that stay reserved. Expiry is in log time, the ledger's monotonic clock. The caller must store
// the record.
func dropExpired(ex *module.Exec, rec *reservations) (reserved [market.ResourceCount]int64) {
	kept := rec.Calls[:0]
	for _, call := range rec.Calls {
		if ex.Now.LogMillis >= call.UntilMillis {
			ex.Tx.Delete(reservingTipKey(call.Tip))
			continue
		}

		reserved[call.Resource] += call.Units
		kept = append(kept, call)
	}

	rec.Calls = kept
	return reserved
}

// sweepReservations removes expired reservations of compute units, such as those of abandoned sessions, when the market
// is settled. It stops after about [sweptReservationsMax], so that the settlement fits in one commit.
func sweepReservations(ex *module.Exec) error {
	// Collect the owners first, because a scan must not write to its own range.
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

// loadReservations returns the compute units that an owner's running calls have reserved. The record is empty if the
// state has none.
func loadReservations(ex *module.Exec, owner string) (*reservations, error) {
	rec := &reservations{Owner: owner}
	if _, err := kv.Load(ex.Tx, stateReservations.Key(owner), rec); err != nil {
		return nil, err
	}

	// Callers use the resource as an array index.
	for _, call := range rec.Calls {
		if call.Resource >= market.ResourceCount {
			return nil, fmt.Errorf("%w: owner %q reserves %v", market.ErrRecords, owner, call.Resource)
		}
	}
	return rec, nil
}

// saveReservations stores the compute units that an owner's running calls have reserved, or deletes the record if no
// reservations remain.
func saveReservations(ex *module.Exec, rec *reservations) error {
	key := stateReservations.Key(rec.Owner)
	if len(rec.Calls) == 0 {
		ex.Tx.Delete(key)
		return nil
	}
	return kv.Save(ex.Tx, key, rec)
}
