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

func checkpointKey(number int64) []byte { return kv.Numbered(keyCheckpoint, number) }

// WithheldKept is the number of latest withheld checkpoints that a replica keeps.
const WithheldKept = 64

func withheldKey(number int64) []byte { return kv.Numbered(keyWithheld, number) }

// withholdCheckpoint computes and stores a checkpoint that will not be signed, and sets res.Withheld. The region's
// voters still compare it, so they detect diverging states even while no regular checkpoints are created. It does
// nothing if the ledger has not grown since the last withheld checkpoint.
func (m *Machine) withholdCheckpoint(res *Result) error {
	number := m.meta.WithheldCount
	switch last, err := loadCheckpointByKey(m.txn, withheldKey(number-1)); {
	case err == nil && last.Size == m.log.Size():
		return nil
	case err != nil && !errors.Is(err, ErrNotFound):
		return err
	}

	s, err := m.computeCheckpoint()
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

// applySeal applies a seal command. It records a checkpoint: the ledger's size, root and state hash, which the region
// then signs. It does nothing before genesis, or if the ledger has not grown since the last checkpoint.
func (m *Machine) applySeal(res *Result) error {
	if m.doc == nil {
		return nil
	}

	switch last, err := loadCheckpoint(m.txn, m.meta.CheckpointCount-1); {
	case err == nil:
		res.Sealed = last.Size
		if last.Size == m.log.Size() {
			return nil
		}
	case !errors.Is(err, ErrNotFound):
		return err
	}

	needsKeys, err1 := m.needsKeys()
	backlogFull, err2 := m.isCheckpointBacklogFull()
	if err := errors.Join(err1, err2); err != nil {
		return err
	}

	// A region must not sign checkpoints while its keys await replacement, or while too many await the signatures of
	// other regions. In both cases, compute a checkpoint that is only compared between voters.
	if needsKeys || backlogFull {
		return m.withholdCheckpoint(res)
	}

	s, err := m.computeCheckpoint()
	if err != nil {
		return err
	}

	res.Checkpoint = s
	res.Sealed = s.Size
	if err := m.putCheckpoint(s); err != nil {
		return err
	}

	// Each new checkpoint pushes an old one out of the range in which all are kept.
	return m.discardIfSuperseded(s.Number - RecentCheckpointsKept)
}

// RecentCheckpointsKept is the number of latest checkpoints that a voter never discards. At the highest seal rate, they
// cover 20 s. A mirror that lags further has certificates for those that it misses.
const RecentCheckpointsKept = 4096

// discardIfSuperseded deletes a checkpoint and its certificate if the next checkpoint makes them redundant. That
// checkpoint must have its own certificate, the same federation document, and a time in the same second. The frequent
// checkpoints that waiting clients trigger are thus thinned out to about one per second.
func (m *Machine) discardIfSuperseded(number int64) error {
	if number < 0 {
		return nil
	}

	// Only checkpoints before the latest certified one may be deleted, because no result depends on them.
	certificates := m.attestationView(m.txn)
	certified, err := certificates.CertifiedCheckpointCount()
	if err != nil || number >= certified-1 {
		return err
	}

	unsigned, err1 := loadCheckpointByKey(m.txn, checkpointKey(number))
	next, err2 := loadCheckpointByKey(m.txn, checkpointKey(number+1))
	if errors.Is(err1, ErrNotFound) || errors.Is(err2, ErrNotFound) {
		return nil // they were pruned
	}
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if next.TimeMillis/1000 != unsigned.TimeMillis/1000 || next.Document != unsigned.Document {
		return nil
	}

	_, err = certificates.Certificate(next.Number)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}

	m.txn.Delete(checkpointKey(number))
	attestation.PruneCertificate(m.txn, number)
	return nil
}

// computeCheckpoint brings the state hash up to date, and returns a checkpoint of the current ledger and state. It does
// not store the checkpoint.
func (m *Machine) computeCheckpoint() (*entry.UnsignedCheckpoint, error) {
	state, err := m.updateCommitment()
	if err != nil {
		return nil, err
	}

	root, err := m.log.Root()
	if err != nil {
		return nil, fmt.Errorf("checkpoint: %w", err)
	}

	return &entry.UnsignedCheckpoint{
		Number: m.meta.CheckpointCount, OriginLine: m.doc.OriginLine(m.cfg.Region), Size: m.log.Size(),
		Root: root, State: state, TimeMillis: m.head.TimeMillis,
		Document: m.head.DocumentVersion, DocumentDigest: m.head.DocumentDigest,
	}, nil
}

// putCheckpoint stores a checkpoint as the latest one.
func (m *Machine) putCheckpoint(s *entry.UnsignedCheckpoint) error {
	m.meta.CheckpointCount = s.Number + 1
	return kv.Save(m.txn, checkpointKey(s.Number), s)
}

func (m *Machine) checkpointAt(number int64) (*entry.UnsignedCheckpoint, error) {
	return loadCheckpoint(m.txn, number)
}

// loadCheckpoint returns the checkpoint with a number, [ErrNotFound], or [merkle.ErrPruned].
func loadCheckpoint(g store.Getter, number int64) (*entry.UnsignedCheckpoint, error) {
	if number < 0 {
		return nil, fmt.Errorf("checkpoint %d: %w", number, ErrNotFound)
	}

	s, err := loadCheckpointByKey(g, checkpointKey(number))
	return s, translatePrunedError(g, number, err)
}

// loadNextCheckpoint returns the first stored checkpoint whose number is at least number, or [ErrNotFound]. Checkpoint
// numbers can have gaps, because redundant checkpoints are discarded.
func loadNextCheckpoint(g store.Reader, number int64) (*entry.UnsignedCheckpoint, error) {
	unsigned, err := loadCheckpointByKey(g, checkpointKey(number))
	if !errors.Is(err, ErrNotFound) {
		return unsigned, err
	}

	numbers, scanErr := listCheckpointNumbers(g, number, 1)
	if scanErr != nil || len(numbers) == 0 {
		return nil, cmp.Or(scanErr, err)
	}
	return loadCheckpointByKey(g, checkpointKey(numbers[0]))
}

// listCheckpointNumbers returns the numbers of up to countMax stored checkpoints, starting at from.
func listCheckpointNumbers(g store.Reader, from int64, countMax int) (numbers []int64, err error) {
	err = g.Scan(checkpointKey(from), []byte{keyCheckpoint + 1}, func(key, _ []byte) error {
		number, err := kv.ParseIndex(key[1:])
		numbers = append(numbers, number)
		if err == nil && len(numbers) == countMax {
			return store.ErrStopScan
		}
		return err
	})
	return numbers, err
}

func loadCheckpointByKey(g store.Getter, key []byte) (*entry.UnsignedCheckpoint, error) {
	return kv.Get[entry.UnsignedCheckpoint](g, key, fmt.Sprintf("checkpoint %q", key))
}

// ApplyCheckpoint verifies and records one of the region's checkpoints on a replica that follows the ledger without
// Raft. The machine must have applied exactly the entries that the checkpoint covers. It returns [ErrDiverged] if it
// computes a different checkpoint.
func (m *Machine) ApplyCheckpoint(s *entry.UnsignedCheckpoint) error {
	if m.stopErr != nil {
		return m.stopErr
	}
	if s.Size != m.log.Size() || m.doc == nil {
		return fmt.Errorf("checkpoint %d covers %d entries, but this replica has %d", s.Number, s.Size, m.log.Size())
	}

	computed, err := m.computeCheckpoint()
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
	if err := m.putCheckpoint(computed); err != nil {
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
