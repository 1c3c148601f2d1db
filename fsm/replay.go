package fsm

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// ApplyEntries replays entries of this region's ledger in order, and commits them together. If an entry does not
// produce exactly the recorded result, it returns [ErrDiverged] and changes nothing. It does not verify signatures.
func (m *Machine) ApplyEntries(entries [][]byte) error {
	parsed := make([]*entry.Entry, len(entries))
	for i, data := range entries {
		var err error
		if parsed[i], err = entry.Parse(data); err != nil {
			return err
		}
	}
	return m.ApplyParsed(parsed, entries)
}

// ApplyParsed replays ledger entries and commits them together, like [Machine.ApplyEntries], for a caller that has
// already parsed them. parsed[i] is the result of [entry.Parse] or [entry.ParseForReplay] for entries[i]. If an entry
// fails, none of them takes effect.
func (m *Machine) ApplyParsed(parsed []*entry.Entry, entries [][]byte) error {
	if m.stopErr != nil {
		return m.stopErr
	}

	for i, e := range parsed {
		if err := m.cfg.Yield(); err != nil {
			return errors.Join(err, m.rollBack())
		}
		if err := m.replayEntry(e, entries[i]); err != nil {
			return errors.Join(err, m.rollBack())
		}
	}

	if err := m.commitChanges(); err != nil {
		return m.stop(err)
	}
	return nil
}

// rollBack discards all uncommitted changes by reloading the state. If that fails, it stops the machine.
func (m *Machine) rollBack() error {
	if err := m.reload(); err != nil {
		return m.stop(err)
	}
	return nil
}

// replayEntry executes a recorded entry as the next one. data is its canonical form. It returns [ErrDiverged] unless
// the execution appends exactly one entry with the same bytes.
func (m *Machine) replayEntry(recorded *entry.Entry, data []byte) (err error) {
	index := m.log.Size()
	if recorded.Index != index || recorded.Region != m.cfg.Region {
		return fmt.Errorf("%w: got entry %d of region %q instead of entry %d of region %q",
			ErrDiverged, recorded.Index, recorded.Region, index, m.cfg.Region)
	}
	if recorded.TimeMillis < m.head.TimeMillis {
		return fmt.Errorf("%w: entry %d: log time goes backward from %d to %d",
			ErrDiverged, index, m.head.TimeMillis, recorded.TimeMillis)
	}

	// Log time, the ledger's monotonic clock, follows from the previous entry and the leader's clock. So check it
	// instead of trusting the entry (docs/design/reasons.md#log-time-and-the-clock).
	m.leaderClock = recorded.ClockMillis()
	if t := m.head.nextTime(m.leaderClock).LogMillis; t != recorded.TimeMillis {
		return fmt.Errorf("%w: entry %d: log time is %d, but the leader's clock (%d) implies %d",
			ErrDiverged, index, recorded.TimeMillis, m.leaderClock, t)
	}

	m.replaying = true
	defer func() { m.replaying = false }()

	switch {
	case recorded.Kind == entry.KindGenesis:
		err = m.replayGenesis(recorded)
	case recorded.Kind == entry.KindVersion:
		err = m.replayVersion(recorded)
	case recorded.Kind == entry.KindEpoch:
		err = m.replayEpoch(recorded)
	case recorded.Kind == entry.KindDocument:
		err = m.replayDocumentStep(recorded)
	case recorded.NamesDocument():
		err = m.replayProofWithDocument(recorded)
	default:
		_, err = m.applyProof(recorded.Envelope, recorded.Analysis, &Result{})
	}

	if err != nil {
		return fmt.Errorf("replay entry %d: %w", index, err)
	}

	// The size matters too: a proof that was denied without an entry appends nothing, and one that triggers a market
	// settlement appends two entries.
	if m.log.Size() != index+1 || string(m.lastEntryBytes) != string(data) {
		return fmt.Errorf("%w: entry %d: recorded %.300s, replayed %.300s", ErrDiverged, index, data, m.lastEntryBytes)
	}
	return nil
}

// replayGenesis replays the ledger's first entry. The entry has only the digest of the federation document, so it
// returns [documents.ErrUntrusted] if this node lacks the document.
func (m *Machine) replayGenesis(e *entry.Entry) error {
	var digest [32]byte
	if !pci.DecodeHex(digest[:], e.Outcome.DocumentDigest) {
		return fmt.Errorf("invalid federation document digest %.80q: must be 64 lowercase hexadecimal digits",
			e.Outcome.DocumentDigest)
	}
	if _, err := m.cfg.findStateVersion(e.Outcome.StateVersion, ""); err != nil {
		return err // checked first, because an unknown version may also have a different document format
	}

	doc, ok := m.lookupDocument(digest)
	if !ok {
		return fmt.Errorf("%w: this node does not have federation document %s, "+
			"which the ledger's first entry references",
			documents.ErrUntrusted, e.Outcome.DocumentDigest)
	}
	return m.appendGenesis(e.Outcome.StateVersion, doc)
}
