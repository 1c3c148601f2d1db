package fsm

import (
	"errors"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// If a region has lost most of its disks, it continues from the disk of one surviving voter. An entry makes the
// survivor the only voter and says how many entries the region continues with. Later entries that the region
// acknowledged or signed are lost.
//
// The region then needs new keys, which begin its next generation. If it is the only region, the same entry adopts the
// document with these keys. Otherwise the regions choose that document together, and this region signs nothing until
// then.

// checkAbandoned denies a recovery from a ledger other than the one that the operator has seen. The denial makes no
// entry, because an entry would change that ledger.
func (m *Machine) checkAbandoned(a *entry.RecoverAction) error {
	root, err := m.log.Root()
	if err != nil {
		return err
	}
	if a.Entries != m.log.Size() || a.Root != root {
		return module.UnrecordedError{
			Reject: pci.Rejectf(pci.RejectSchema,
				"the ledger has %d entries with root %x, but the proof names %d with root %x",
				m.log.Size(), root[:], a.Entries, a.Root[:]),
		}
	}

	return nil
}

// recoverRegion continues the region from a survivor's disk.
func (m *Machine) recoverRegion(eval *evaluation) error {
	if len(m.doc.Regions) == 1 {
		return m.adoptDocument(eval)
	}

	a := &eval.act.adopt
	if a.Version != 0 {
		return module.UnrecordedError{
			Reject: pci.Rejectf(pci.RejectQuorumFailed,
				"the regions of this federation choose the next document together: recover the region without one"),
		}
	}

	if err := m.checkAbandoned(a.Recovery); err != nil {
		return err
	}
	return m.keepOnlyVoter(eval)
}

// keepOnlyVoter makes the survivor the only voter. The other voters are removed, so their keys can never vote again.
// It also closes all invitations.
func (m *Machine) keepOnlyVoter(eval *evaluation) error {
	survivor := eval.act.adopt.Recovery.Survivor
	if err := m.registry.KeepOnlyVoter(m.exec(), survivor); err != nil {
		return err
	}

	r, err := recoveriesOf(m.scratch)
	if err != nil {
		return err
	}

	signedMillis := eval.env.TimestampMicros() / 1000
	r.Began = append(r.Began, Recovery{Kept: eval.act.adopt.Recovery.Kept, SignedMillis: signedMillis})
	r.NeedsKeys = len(m.doc.Regions) > 1
	return kv.Save(m.scratch, stateRecovery.Key(""), &r)
}

func recoveriesOf(g store.Getter) (r recoveries, err error) {
	_, err = kv.Load(g, stateRecovery.Key(""), &r)
	return r, err
}

func (m *Machine) needsKeys() (bool, error) { return needsKeys(m.txn, m.cfg.Region) }

func needsKeys(g store.Reader, region string) (bool, error) {
	r, err1 := recoveriesOf(g)
	lied, err2 := attestation.NewView(g, region, 0).HasEvidence(region)
	return r.NeedsKeys || lied, errors.Join(err1, err2)
}

// clearNeedsKeys clears NeedsKeys if the next document has new keys for the region.
func (m *Machine) clearNeedsKeys(next *federation.Document) error {
	r, err := recoveriesOf(m.txn)
	if err != nil || !r.NeedsKeys || next.Origin(m.cfg.Region) == m.doc.Origin(m.cfg.Region) {
		return err
	}
	r.NeedsKeys = false
	return kv.Save(m.txn, stateRecovery.Key(""), &r)
}

// Recoveries returns how often the region continued from one disk.
func (v *View) Recoveries() (times int64, err error) {
	g, err := v.Generations()
	return int64(len(g)), err
}

// NeedsKeys reports whether the region needs new keys. Either there is evidence against it, or it was recovered in a
// federation of several regions and may have lost statements that it signed. Until a document gives it new keys, it
// makes no checkpoints and gives no votes.
func (v *View) NeedsKeys() (bool, error) { return needsKeys(v.snap, v.region) }

// Continues reports whether the region continues its ledger under the next document, instead of leaving or starting a
// new one. It does if its generation stays the same, or if the new generation keeps entries of this ledger.
func (v *View) Continues(next *federation.Document) (bool, error) {
	now, err := v.Document()
	if err != nil {
		return false, err
	}
	if now.SameLedger(next, v.region) {
		return true, nil
	}

	readmitted := next.Readmitted()
	if readmitted == nil || readmitted.Name != v.region {
		return false, nil
	}

	err = v.Contains(checkpoint.KeptHead(readmitted.Keeps))
	if errors.Is(err, ErrOtherRoot) || errors.Is(err, merkle.ErrOutOfRange) {
		return false, nil
	}
	return err == nil, err
}
