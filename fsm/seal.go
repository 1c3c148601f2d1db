package fsm

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
)

func sealKey(number int64) []byte { return kv.Numbered(keySeal, number) }

// WithheldKept is the number of latest withheld checkpoints that a replica keeps.
const WithheldKept = 64

func withheldKey(number int64) []byte { return kv.Numbered(keyWithheld, number) }

// withholdSeal computes and stores a checkpoint that will not be signed, and sets res.Withheld. The region's voters
// still compare it, so they detect diverging states even while no regular checkpoints are created. It does nothing if
// the ledger has not grown since the last withheld checkpoint.
func (m *Machine) withholdSeal(res *Result) error {
	number := m.meta.WithheldCount
	switch last, err := loadSealByKey(m.txn, withheldKey(number-1)); {
	case err == nil && last.Size == m.log.Size():
		return nil
	case err != nil && !errors.Is(err, ErrNotFound):
		return err
	}

	s, err := m.computeSeal()
	if err != nil {
		return err
	}

	s.Number = number
	res.Withheld = s
	m.meta.WithheldCount++
	if number >= WithheldKept {
		m.txn.Delete(withheldKey(number - WithheldKept))
	}
	return kv.Save(m.txn, withheldKey(number), s)
}

// createSeal applies a seal command. It records a checkpoint: the ledger's size, root and state hash, which the region
// then signs. It does nothing before genesis, or if the ledger has not grown since the last checkpoint.
func (m *Machine) createSeal(res *Result) error {
	if m.doc == nil {
		return nil
	}

	switch last, err := loadSeal(m.txn, m.meta.SealCount-1); {
	case err == nil:
		res.Sealed = last.Size
		if last.Size == m.log.Size() {
			return nil
		}
	case !errors.Is(err, ErrNotFound):
		return err
	}

	needsKeys, err1 := m.needsKeys()
	backlogFull, err2 := m.isSealBacklogFull()
	if err := errors.Join(err1, err2); err != nil {
		return err
	}

	// A region must not sign checkpoints while its keys await replacement, or while too many await the signatures of
	// other regions. In both cases, compute a checkpoint that is only compared between voters.
	if needsKeys || backlogFull {
		return m.withholdSeal(res)
	}

	s, err := m.computeSeal()
	if err != nil {
		return err
	}

	res.Seal = s
	res.Sealed = s.Size
	if err := m.putSeal(s); err != nil {
		return err
	}

	// Each new checkpoint pushes an old one out of the range in which all are kept.
	return m.discardIfSuperseded(s.Number - RecentSealsKept)
}

// RecentSealsKept is the number of latest checkpoints that a voter never discards. At the highest seal rate, they cover
// 20 s. A mirror that lags further has certificates for those that it misses.
const RecentSealsKept = 4096

// discardIfSuperseded deletes a checkpoint and its certificate if the next checkpoint makes them redundant. That
// checkpoint must have its own certificate, the same federation document, and a time in the same second. The frequent
// checkpoints that waiting clients trigger are thus thinned out to about one per second.
func (m *Machine) discardIfSuperseded(number int64) error {
	if number < 0 {
		return nil
	}

	// Only checkpoints before the latest certified one may be deleted, because no result depends on them.
	certificates := m.attestationView(m.txn)
	certified, err := certificates.CertifiedSealCount()
	if err != nil || number >= certified-1 {
		return err
	}

	seal, err1 := loadSealByKey(m.txn, sealKey(number))
	next, err2 := loadSealByKey(m.txn, sealKey(number+1))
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

// computeSeal brings the state hash up to date, and returns a checkpoint of the current ledger and state. It does not
// store the checkpoint.
func (m *Machine) computeSeal() (*entry.Seal, error) {
	state, err := m.updateCommitment()
	if err != nil {
		return nil, err
	}

	root, err := m.log.Root()
	if err != nil {
		return nil, fmt.Errorf("checkpoint: %w", err)
	}

	return &entry.Seal{
		Number: m.meta.SealCount, Origin: m.doc.Origin(m.cfg.Region), Size: m.log.Size(), Root: root, State: state,
		TimeMillis: m.head.TimeMillis, Document: m.head.DocumentVersion, DocumentDigest: m.head.DocumentDigest,
	}, nil
}

// putSeal stores a checkpoint as the latest one.
func (m *Machine) putSeal(s *entry.Seal) error {
	m.meta.SealCount = s.Number + 1
	return kv.Save(m.txn, sealKey(s.Number), s)
}

func (m *Machine) sealAt(number int64) (*entry.Seal, error) { return loadSeal(m.txn, number) }

// loadSeal returns the checkpoint with a number, [ErrNotFound], or [merkle.ErrPruned].
func loadSeal(g store.Getter, number int64) (*entry.Seal, error) {
	if number < 0 {
		return nil, fmt.Errorf("checkpoint %d: %w", number, ErrNotFound)
	}

	s, err := loadSealByKey(g, sealKey(number))
	return s, translatePrunedError(g, number, err)
}

// loadNextSeal returns the first stored checkpoint whose number is at least number, or [ErrNotFound]. Checkpoint
// numbers can have gaps, because redundant checkpoints are discarded.
func loadNextSeal(g store.Reader, number int64) (*entry.Seal, error) {
	seal, err := loadSealByKey(g, sealKey(number))
	if !errors.Is(err, ErrNotFound) {
		return seal, err
	}

	numbers, scanErr := listSealNumbers(g, number, 1)
	if scanErr != nil || len(numbers) == 0 {
		return nil, cmp.Or(scanErr, err)
	}
	return loadSealByKey(g, sealKey(numbers[0]))
}

// listSealNumbers returns the numbers of up to countMax stored checkpoints, starting at from.
func listSealNumbers(g store.Reader, from int64, countMax int) (numbers []int64, err error) {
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

func loadSealByKey(g store.Getter, key []byte) (*entry.Seal, error) {
	return kv.Get[entry.Seal](g, key, fmt.Sprintf("checkpoint %q", key))
}

// ApplySeal verifies and records one of the region's checkpoints on a replica that follows the ledger without Raft. The
// machine must have applied exactly the entries that the checkpoint covers. It returns [ErrDiverged] if it computes a
// different checkpoint.
func (m *Machine) ApplySeal(s *entry.Seal) error {
	if m.stopErr != nil {
		return m.stopErr
	}
	if s.Size != m.log.Size() || m.doc == nil {
		return fmt.Errorf("checkpoint %d covers %d entries, but this replica has %d", s.Number, s.Size, m.log.Size())
	}

	computed, err := m.computeSeal()
	if err != nil {
		return m.stop(err)
	}

	// Numbers are local to a replica, which may have only some of the region's checkpoints, so the caller assigns them.
	computed.Number = s.Number
	if string(computed.Body()) != string(s.Body()) {
		diverged := fmt.Errorf("%w: checkpoint %d of size %d: recorded %q, replayed %q",
			ErrDiverged, s.Number, s.Size, s.Body(), computed.Body())
		return errors.Join(diverged, m.rollBack())
	}
	if err := m.putSeal(computed); err != nil {
		return m.stop(err)
	}
	if err := errors.Join(m.writeToStore(nil), m.publishCertified()); err != nil {
		return m.stop(err)
	}
	if err := m.retainSealedState(computed); err != nil {
		return m.stop(err)
	}
	return nil
}

// StateRoot returns the current hash of the whole state, as a checkpoint would record it. It commits the updated Merkle
// tree of the state, so only the goroutine that applies commands may call it.
func (m *Machine) StateRoot() ([32]byte, error) {
	if m.stopErr != nil {
		return [32]byte{}, m.stopErr
	}

	root, err := m.updateCommitment()
	if err != nil {
		return root, m.stop(err)
	}
	if err := m.writeToStore(nil); err != nil {
		return root, m.stop(err)
	}
	return root, nil
}
