package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/protocol/outcome"
)

// Traffic leaves records in the state that later stop to matter. When the horizon has moved, the next proofs go through
// them, a few each, and delete those.

const (
	// SweptMax is the most records that one proof looks at.
	SweptMax = 16

	// numberingKeptMillis is how long the region remembers a silent machine. If one returns later, its earlier records
	// are reported as missing, so this is longer than any holiday.
	numberingKeptMillis = 366 * module.DayMillis
)

// sweep continues the pass over the state, if one is under way.
func (m *Machine) sweep() error {
	if !m.head.History.Sweeping {
		return nil
	}

	// Conducts are written once for each call. Replicas cut their calls differently, but must see the same records.
	var from []byte
	_, err := kv.Load(m.txn, stateSweep.Key(""), &from)
	if err := errors.Join(err, m.writeConducts()); err != nil {
		return err
	}

	left := SweptMax
	for _, kind := range []module.Sweeper{ // in the order of their keys
		{Prefix: stateConduct, Sweep: m.sweepConduct},
		{Prefix: stateCounted, Sweep: m.sweepTally},
		{Prefix: stateLimit, Sweep: m.sweepRefusals},
		{Prefix: stateNumbering, Sweep: m.sweepNumbering},
		{Prefix: stateReputation, Sweep: m.sweepReputation},
		approvals.Sweeper(),
	} {
		ids, err := m.idsFrom(kind.Prefix, from, left+1)
		if err != nil {
			return err
		}

		for _, id := range ids {
			if left == 0 {
				return kv.Save(m.txn, stateSweep.Key(""), kind.Prefix.Key(id))
			}
			left--
			if err := kind.Sweep(m.exec(), id); err != nil {
				return fmt.Errorf("expire state %q: %w", kind.Prefix.Sub(id), err)
			}
		}
	}

	m.txn.Delete(stateSweep.Key(""))
	m.head.History.Sweeping = false
	return nil
}

// idsFrom returns the ids of at most countMax records with a name, from a key on.
func (m *Machine) idsFrom(name kv.Prefix, from []byte, countMax int) (ids []string, err error) {
	prefix, upper := name.Range()
	if bytes.Compare(from, upper) >= 0 {
		return nil, nil
	}

	lower := slices.MaxFunc([][]byte{prefix, from}, bytes.Compare)
	err = m.txn.Scan(lower, upper, func(key, _ []byte) error {
		ids = append(ids, string(key[len(prefix):]))
		if len(ids) == countMax {
			return store.ErrStopScan
		}
		return nil
	})
	return ids, err
}

func (m *Machine) sweepTally(_ *module.Exec, id string) error {
	return kv.DeleteIf(m.txn, stateCounted.Key(id), func(counted *tally) bool {
		return counted.StartMillis+counted.Per.Millis() <= m.head.History.HorizonMillis
	})
}

func (m *Machine) sweepRefusals(_ *module.Exec, key string) error {
	return kv.DeleteIf(m.txn, stateLimit.Key(key), func(counts *limit) bool {
		return counts.Minute < m.head.History.HorizonMillis/module.MinuteMillis
	})
}

func (m *Machine) sweepReputation(_ *module.Exec, account string) error {
	delete(m.agents.reputations, account)
	return kv.DeleteIf(m.txn, stateReputation.Key(account), func(violations *reputation.History) bool {
		return violations.Restored(m.head.TimeMillis / module.MinuteMillis)
	})
}

// sweepConduct deletes the conduct and the sums of a container that ended before the horizon. Its agent stays in the
// registry, because memories and old calls name it.
func (m *Machine) sweepConduct(_ *module.Exec, id string) error {
	ended, err := m.isEndedReplica(id)
	if err != nil || !ended {
		return err
	}

	c, err := loadConduct(m.txn, id)
	if err != nil || c.Used.Minute >= m.head.History.HorizonMillis/module.MinuteMillis {
		return err
	}

	delete(m.agents.byID, id)
	for _, name := range []kv.Prefix{stateConduct, stateAgentSpending} {
		m.txn.Delete(name.Key(id))
	}
	return nil
}

func (m *Machine) sweepNumbering(_ *module.Exec, id string) error {
	key := stateNumbering.Key(id)
	numbering, err := kv.Get[outcome.Numbering](m.txn, key, "numbering")
	if err != nil {
		return err
	}
	ended, err := m.isEndedReplica(numbering.AgentID)
	if err != nil {
		return err
	}

	// HeardAt is by the leader's clock, and log time may be far ahead of that.
	silentSince := m.head.History.HorizonMillis - m.head.AheadMillis
	if !ended {
		silentSince -= numberingKeptMillis
	}
	if int64(numbering.HeardAt) < silentSince {
		m.txn.Delete(key)
		m.txn.Delete(gapKey(newestGap(numbering), id))
	}
	return nil
}

func (m *Machine) isEndedReplica(id string) (bool, error) {
	agent, _, err := registry.LoadAgent(m.txn, id)
	return agent.IsInstance() && !agent.ActiveAt(m.clock), err
}
