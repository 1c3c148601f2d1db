package fsm

import (
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/memories"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
)

func (a *parsedAction) readLimitKey(data *pci.Object) { a.limitKey = entry.ReadLimitKey(data) }

// isLeadersLimitKey reports whether a proof is a region.limitkey that is signed with the region's own key.
func (m *Machine) isLeadersLimitKey(env *pci.Envelope) bool {
	return env.Payload.Action == action.RegionLimitKey && env.Sender.PublicKey == m.region.LogKey
}

// replaceLimitKey is the handler of region.limitkey. It erases the previous key, after which nobody can test a guess at
// a tag that was made with it. A new key restarts all counters of values, so the leader may start only one in a month.
// Operators end one that is lost by erasing it.
func (m *Machine) replaceLimitKey(eval *evaluation) error {
	if !m.isLeadersLimitKey(eval.env) {
		return module.DenyUnrecorded(pci.RejectRoleViolation, "only the region's leader starts a key for the limits")
	}

	ex := m.exec()
	next := &eval.act.limitKey
	old, err := accounting.LoadLimitKey(ex.Tx)
	if err != nil {
		return err
	}
	if next.Previous != old.Digest || old.IsCurrent(ex.Now.LogMillis) {
		return module.DenyUnrecorded(pci.RejectStateMismatch,
			"the region has the key %x, which data.previous must name once its month is over", old.Digest)
	}

	if old.Entry != 0 {
		if err := memories.Erase(ex, &entry.Erasure{Attachments: [][32]byte{old.Digest}}); err != nil {
			return err
		}
	}
	return accounting.SaveLimitKey(ex, next.Key)
}

// LimitKey returns the record of the latest key for the tags of limits, and the log time for a reading of the clock.
func (v *View) LimitKey(nowMillis int64) (key accounting.LimitKey, logMillis int64, err error) {
	key, err = accounting.LoadLimitKey(v.snap)
	return key, v.head.nextTime(nowMillis).LogMillis, err
}
