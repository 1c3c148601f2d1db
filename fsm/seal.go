package fsm

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// genesis appends the first entry of the ledger, which names the federation document and the state version. The
// document's voters become the region's voters. It does nothing if the ledger has entries: two leaders may both have
// seen an empty one.
func (m *Machine) genesis(version int64, document []byte) (err error) {
	if m.log.Size() > 0 {
		return nil
	}
	if m.version, err = m.cfg.stateVersion(version, ""); err != nil {
		return err
	}

	doc, err := m.parseDocument(document)
	if err != nil {
		return err
	}
	if err := m.documents.CheckLineage(m.txn, m.cfg.Region, doc); err != nil {
		return err
	}
	if err := m.adopt(doc); err != nil {
		return err
	}
	if kept := m.region.Keeps.Entries; kept > 0 {
		return fmt.Errorf("%w: region %s must continue its existing ledger, keeping %d entries",
			documents.ErrUntrusted, m.cfg.Region, kept)
	}

	m.head = head{
		StateVersion: version, TimeMillis: m.clock, Document: doc.Version, DocumentDigest: doc.Digest(),
		TimestampWindowMillis: m.constitution.Thresholds.TimestampWindowMillis,
	}
	documents.Bootstrap(m.txn, doc)

	if err := m.registry.Bootstrap(m.exec()); err != nil {
		return err
	}
	m.scratch.Merge()

	if err := m.adoptMarket(); err != nil {
		return err
	}

	return m.appendOwn(entry.KindGenesis, m.head.TimeMillis, entry.Outcome{
		Document: doc.Version, DocumentDigest: hexOf(m.head.DocumentDigest[:]), StateVersion: version,
	})
}

func sealKey(number int64) []byte { return kv.Numbered(keySeal, number) }

// WithheldKept is the number of withheld seals that are kept, the newest ones.
const WithheldKept = 64

func withheldKey(number int64) []byte { return kv.Numbered(keyWithheld, number) }

// withhold computes a seal that nobody signs. The region's voters compare it, so they notice a difference in their
// states even while certificates of other regions are missing.
func (m *Machine) withhold(res *Result) error {
	number := m.meta.Withheld
	switch last, err := sealUnder(m.txn, withheldKey(number-1)); {
	case err == nil && last.Size == m.log.Size():
		return nil
	case err != nil && !errors.Is(err, ErrNotFound):
		return err
	}

	s, err := m.sealNow()
	if err != nil {
		return err
	}

	s.Number = number
	res.Withheld = s
	m.meta.Withheld++
	if number >= WithheldKept {
		m.txn.Delete(withheldKey(number - WithheldKept))
	}
	return kv.Save(m.txn, withheldKey(number), s)
}

// seal makes a seal, unless the ledger has not grown since the last one. It withholds the seal if too many wait for
// their certificates, or if the region needs new keys.
func (m *Machine) seal(res *Result) error {
	if m.doc == nil {
		return nil
	}

	switch last, err := sealAt(m.txn, m.meta.Seals-1); {
	case err == nil:
		res.Sealed = last.Size
		if last.Size == m.log.Size() {
			return nil
		}
	case !errors.Is(err, ErrNotFound):
		return err
	}

	needs, err1 := m.needsKeys()
	full, err2 := m.sealsWaiting()
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if needs || full {
		return m.withhold(res)
	}

	s, err := m.sealNow()
	if err != nil {
		return err
	}

	res.Seal = s
	res.Sealed = s.Size
	if err := m.putSeal(s); err != nil {
		return err
	}
	return m.discardIfSuperseded(s.Number - RecentSealsKept)
}

// RecentSealsKept is the number of latest seals that a voter never discards. At the highest rate, they last 20 s. A
// mirror that lags further has certificates for those that it misses.
const RecentSealsKept = 4096

// discardIfSuperseded deletes a seal and its certificate if the next seal is as good, and of the same second of log
// time. So waiting clients leave about as many seals as the periodic ones.
//
// The seal is older than the latest certified one, so no result depends on it.
func (m *Machine) discardIfSuperseded(number int64) error {
	if number < 0 {
		return nil
	}

	certificates := m.attestation(m.txn)
	certified, err := certificates.Certified()
	if err != nil || number >= certified-1 {
		return err
	}

	seal, err1 := sealUnder(m.txn, sealKey(number))
	next, err2 := sealUnder(m.txn, sealKey(number+1))
	if errors.Is(err1, ErrNotFound) || errors.Is(err2, ErrNotFound) {
		return nil // they were pruned
	}
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if next.TimeMillis/1000 != seal.TimeMillis/1000 || next.Document != seal.Document {
		return nil
	}

	_, err = certificates.Certificate(next.Number)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}

	m.txn.Delete(sealKey(number))
	attestation.PruneCertificate(m.txn, number)
	return nil
}

func (m *Machine) sealNow() (*entry.Seal, error) {
	state, err := m.updateCommitment()
	if err != nil {
		return nil, err
	}

	root, err := m.log.Root()
	if err != nil {
		return nil, fmt.Errorf("checkpoint: %w", err)
	}

	return &entry.Seal{
		Number: m.meta.Seals, Origin: m.doc.Origin(m.cfg.Region), Size: m.log.Size(), Root: root, State: state,
		TimeMillis: m.head.TimeMillis, Document: m.head.Document, DocumentDigest: m.head.DocumentDigest,
	}, nil
}

func (m *Machine) putSeal(s *entry.Seal) error {
	m.meta.Seals = s.Number + 1
	return kv.Save(m.txn, sealKey(s.Number), s)
}

func (m *Machine) sealAt(number int64) (*entry.Seal, error) { return sealAt(m.txn, number) }

func sealAt(g store.Getter, number int64) (*entry.Seal, error) {
	if number < 0 {
		return nil, fmt.Errorf("checkpoint %d: %w", number, ErrNotFound)
	}

	s, err := sealUnder(g, sealKey(number))
	return s, orPruned(g, number, err)
}

// nextSeal returns the first stored seal from a number on, or [ErrNotFound].
func nextSeal(g store.Reader, number int64) (*entry.Seal, error) {
	seal, err := sealUnder(g, sealKey(number))
	if !errors.Is(err, ErrNotFound) {
		return seal, err
	}

	numbers, scanErr := listSeals(g, number, 1)
	if scanErr != nil || len(numbers) == 0 {
		return nil, cmp.Or(scanErr, err)
	}
	return sealUnder(g, sealKey(numbers[0]))
}

// listSeals returns the numbers of at most countMax stored seals, from a number on.
func listSeals(g store.Reader, from int64, countMax int) (numbers []int64, err error) {
	err = g.Scan(sealKey(from), []byte{keySeal + 1}, func(key, _ []byte) error {
		number, err := kv.ParseIndex(key[1:])
		numbers = append(numbers, number)
		if err == nil && len(numbers) == countMax {
			return store.ErrStopScan
		}
		return err
	})
	return numbers, err
}

func sealUnder(g store.Getter, key []byte) (*entry.Seal, error) {
	return kv.Get[entry.Seal](g, key, fmt.Sprintf("checkpoint %q", key))
}

// ApplyEntries re-executes entries of this region's ledger, in order, and commits them together. If an entry does not
// give exactly the recorded result, it returns [ErrDiverged] and changes nothing. It does not verify signatures.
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

// ApplyParsed is [Machine.ApplyEntries] for parsed entries: parsed[i] is the result of [entry.Parse] or
// [entry.ParseForReplay] for entries[i].
func (m *Machine) ApplyParsed(parsed []*entry.Entry, entries [][]byte) error {
	if m.stopped != nil {
		return m.stopped
	}

	for i, e := range parsed {
		if err := m.reexecute(e, entries[i]); err != nil {
			return errors.Join(err, m.undo())
		}
	}

	if err := m.commit(); err != nil {
		return m.stop(err)
	}
	return nil
}

func (m *Machine) undo() error {
	if err := m.reload(); err != nil {
		return m.stop(err)
	}
	return nil
}

// reexecute executes an entry again. That must append exactly one entry, with the same bytes as data.
func (m *Machine) reexecute(recorded *entry.Entry, data []byte) (err error) {
	index := m.log.Size()
	if recorded.Index != index || recorded.Region != m.cfg.Region {
		return fmt.Errorf("%w: got entry %d of region %q instead of entry %d of region %q",
			ErrDiverged, recorded.Index, recorded.Region, index, m.cfg.Region)
	}
	if recorded.TimeMillis < m.head.TimeMillis {
		return fmt.Errorf("%w: entry %d: log time goes backward from %d to %d",
			ErrDiverged, index, m.head.TimeMillis, recorded.TimeMillis)
	}

	m.clock = recorded.ClockMillis()
	if t := m.head.at(m.clock).Log; t != recorded.TimeMillis {
		return fmt.Errorf("%w: entry %d: log time is %d, but the leader's clock (%d) implies %d",
			ErrDiverged, index, recorded.TimeMillis, m.clock, t)
	}

	m.replaying = true
	defer func() { m.replaying = false }()

	switch {
	case recorded.Kind == entry.KindGenesis:
		err = m.reexecuteGenesis(recorded)
	case recorded.Kind == entry.KindVersion:
		err = m.reexecuteVersion(recorded)
	case recorded.Kind == entry.KindEpoch:
		err = m.reexecuteEpoch(recorded)
	case recorded.Kind == entry.KindDocument:
		err = m.reexecuteStep(recorded)
	case recorded.NamesDocument():
		err = m.reexecuteNaming(recorded)
	default:
		_, err = m.proof(recorded.Envelope, recorded.Analysis, &Result{})
	}

	if err != nil {
		return fmt.Errorf("replay entry %d: %w", index, err)
	}
	if m.log.Size() != index+1 || string(m.written) != string(data) {
		return fmt.Errorf("%w: entry %d: recorded %.300s, replayed %.300s", ErrDiverged, index, data, m.written)
	}
	return nil
}

func (m *Machine) reexecuteGenesis(e *entry.Entry) error {
	var digest [32]byte
	if !pci.DecodeHex(digest[:], e.Outcome.DocumentDigest) {
		return fmt.Errorf("invalid federation document digest %.80q: must be 64 lowercase hexadecimal digits",
			e.Outcome.DocumentDigest)
	}
	if _, err := m.cfg.stateVersion(e.Outcome.StateVersion, ""); err != nil {
		return err // checked first, because an unknown version may also have another form of document
	}

	doc, ok := m.documentAtHand(digest)
	if !ok {
		return fmt.Errorf("%w: this node does not have federation document %s, "+
			"which the ledger's first entry references",
			documents.ErrUntrusted, e.Outcome.DocumentDigest)
	}
	return m.genesis(e.Outcome.StateVersion, doc)
}

// ApplySeal records a seal of the region. The machine must have applied exactly the entries that the seal covers. It
// returns [ErrDiverged] if it computes another seal.
func (m *Machine) ApplySeal(s *entry.Seal) error {
	if m.stopped != nil {
		return m.stopped
	}
	if s.Size != m.log.Size() || m.doc == nil {
		return fmt.Errorf("checkpoint %d covers %d entries, but this replica has %d", s.Number, s.Size, m.log.Size())
	}

	own, err := m.sealNow()
	if err != nil {
		return m.stop(err)
	}

	own.Number = s.Number
	if string(own.Body()) != string(s.Body()) {
		diverged := fmt.Errorf("%w: checkpoint %d of size %d: recorded %q, replayed %q",
			ErrDiverged, s.Number, s.Size, s.Body(), own.Body())
		return errors.Join(diverged, m.undo())
	}
	if err := m.putSeal(own); err != nil {
		return m.stop(err)
	}
	if err := errors.Join(m.write(nil), m.noteCertified()); err != nil {
		return m.stop(err)
	}
	if err := m.keepSealed(own); err != nil {
		return m.stop(err)
	}
	return nil
}

// StateRoot returns the state commitment as of now, which a seal would have.
func (m *Machine) StateRoot() ([32]byte, error) {
	if m.stopped != nil {
		return [32]byte{}, m.stopped
	}

	root, err := m.updateCommitment()
	if err != nil {
		return root, m.stop(err)
	}
	if err := m.write(nil); err != nil {
		return root, m.stop(err)
	}
	return root, nil
}
