package attest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/certificate"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/ledger"
)

// receiveCheckpoint processes a signed checkpoint of another region, or one of this region that somebody else signed
// with its key.
func (m *Machine) receiveCheckpoint(s *Statement) (bool, error) {
	origin := m.regions[s.Origin]
	if origin.evidence != nil && origin.recorded {
		if s.Checkpoint.Size > origin.votedSize() {
			return true, m.refuse(origin, s.Checkpoint, certificate.RefusedEvidence, "the region provably lied")
		}
		return false, nil
	}

	n := signed{s.Note, *s.Checkpoint}
	if origin.knows(n) {
		return false, nil
	}

	sameNote := func(own *sealed) bool { return bytes.Equal(own.note, n.note) }
	if origin.self && slices.ContainsFunc(m.own.seals, sameNote) {
		return false, nil
	}
	if origin.self || n.Size <= max(origin.votedSize(), origin.certified.Size) {
		// It needs no vote, but it may contradict another one.
		return m.findEvidence(origin, n)
	}

	origin.addNote(n)
	if m.cfg.OnCheckpoint != nil {
		m.cfg.OnCheckpoint(origin.name, n.Checkpoint)
	}
	return true, m.examine(origin)
}

func (r *region) votedSize() int64 {
	if len(r.votes) == 0 {
		return 0
	}
	return r.votes[len(r.votes)-1].Size
}

// takenSize returns the size of the largest lock that was taken over from other regions, or 0.
func (r *region) takenSize() (size int64) {
	for i := range r.taken {
		size = max(size, r.taken[i].Size)
	}
	return size
}

func (r *region) knows(n signed) bool {
	same := func(o signed) bool { return o.Checkpoint == n.Checkpoint }
	return slices.ContainsFunc(r.votes, same) || slices.ContainsFunc(r.notes, same)
}

// addNote inserts a checkpoint by size. Beyond the limit the largest is dropped; the region sends it again later.
func (r *region) addNote(n signed) {
	at, _ := slices.BinarySearchFunc(r.notes, n.Size, func(o signed, size int64) int {
		return cmp.Compare(o.Size, size)
	})
	r.notes = slices.Insert(r.notes, at, n)
	if len(r.notes) > NotesMax+1 { // one more, until it is examined
		r.notes = r.notes[:NotesMax+1]
	}
}

func (r *region) dropSettled() {
	floor := max(r.votedSize(), r.certified.Size)
	r.notes = slices.DeleteFunc(r.notes, func(n signed) bool { return n.Size <= floor })
	r.notes = r.notes[:min(len(r.notes), NotesMax)]
	for size := range r.lines {
		if size <= r.certified.Size || size < r.votes[0].Size {
			delete(r.lines, size)
		}
	}
}

// examine looks for contradicting checkpoints, then for one to vote for.
func (m *Machine) examine(r *region) error {
	if r.evidence == nil {
		if lied, err := m.findEvidence(r); err != nil || lied {
			return err
		}
	}
	r.dropSettled()
	return m.vote(r)
}

// vote proposes the next vote for a region if this node leads.
func (m *Machine) vote(r *region) error {
	if !m.leading {
		return nil
	}
	if r.evidence != nil {
		m.recordEvidence(r)
		return nil
	}
	if r.self || m.own.needsKeys {
		return nil
	}

	// The wait for the locks may never end, so do not fill Raft's log with attempts.
	if r.awaitsLocks {
		err := m.read(func(v *fsm.View) error {
			taken, err := v.LocksTakenOn(r.name)
			r.awaitsLocks = !taken
			return err
		})
		if err != nil || r.awaitsLocks {
			return err
		}
	}

	return m.readMirror(r, func(v *fsm.View) error { return m.voteByMirror(r, v) })
}

// readMirror reads the ledger of any region, including this one.
func (m *Machine) readMirror(r *region, f func(v *fsm.View) error) error {
	if r.self {
		return m.read(f)
	}
	if err := m.cfg.Views.Mirror(r.name, f); err != nil {
		return fmt.Errorf("read the ledger of region %q: %w", r.name, err)
	}
	return nil
}

func (m *Machine) recordEvidence(r *region) {
	if r.recorded || r.accused.pending(1, m.now) {
		return
	}
	r.accused = proposal{1, m.now}
	m.emit(Propose{Command: fsm.EncodeEvidence(r.name, r.evidence), Statement: fsm.StatedEvidence, Origin: r.name})
}

// voteByMirror finds the next seal to vote for in the mirror, and its checkpoint. Votes are cast in order, so that each
// seal can be certified.
func (m *Machine) voteByMirror(r *region, v *fsm.View) error {
	executed, err := v.Ledger().Size()
	if err != nil {
		return err
	}

	// The region does not sign what it sealed under an earlier document any more.
	leastSize := max(r.votedSize()+1, r.certified.Size+1, r.takenSize())
	number, err := v.SealUnder(m.cfg.Document.Version, leastSize)
	if errors.Is(err, fsm.ErrPruned) {
		number, err = m.skipCertified(r, v, leastSize)
	}
	if err != nil {
		return err
	}

	var seal *fsm.Seal
	if number < v.Seals() {
		if seal, err = v.SealAt(number); err != nil {
			return err
		}
	}

	r.wants = seal != nil
	return m.voteOnNotes(r, v, seal, executed)
}

// skipCertified drops the checkpoints that the mirror's certificate covers, and returns the next seal to vote for.
// After state sync, the mirror can have a newer certificate than this machine has received, and no earlier seal.
func (m *Machine) skipCertified(r *region, mirror *fsm.View, leastSize int64) (number int64, err error) {
	certified, err := mirror.CertifiedSize()
	if err != nil {
		return 0, err
	}

	r.notes = slices.DeleteFunc(r.notes, func(n signed) bool { return n.Size <= certified })
	return mirror.SealUnder(m.cfg.Document.Version, max(leastSize, certified+1))
}

// voteOnNotes refuses and drops the waiting checkpoints that can get no vote, smallest first, and votes for the one
// that matches seal. seal is the next one to vote for, or nil if the mirror has none. executed is the mirror's size.
func (m *Machine) voteOnNotes(origin *region, mirror *fsm.View, seal *fsm.Seal, executed int64) error {
	takenSize := origin.takenSize()
	for len(origin.notes) > 0 {
		note := origin.notes[0]
		switch {
		case note.Size < takenSize:
			// Skip it. Otherwise a Byzantine region could stop the votes for an honest origin by reporting its second
			// uncertified checkpoint.
			const detail = "other regions are bound to a larger checkpoint"
			if err := m.refuse(origin, &note.Checkpoint, certificate.RefusedNotExtending, detail); err != nil {
				return err
			}
			origin.notes = origin.notes[1:]
		case seal != nil && note.Size == seal.Size:
			origin.wants = false
			if note.Checkpoint != *seal.Checkpoint() {
				return m.refuse(origin, &note.Checkpoint, certificate.RefusedDiverged,
					"re-execution gives another root, state or time")
			}
			return m.proposeVote(origin, mirror, note)
		case seal != nil && note.Size < seal.Size, seal == nil && note.Size < executed:
			// The mirror got no seal of this size and has advanced, so its state at this size is lost. The next
			// checkpoint covers this one.
			const detail = "the ledger that this region received has no seal of this size"
			if err := m.refuse(origin, &note.Checkpoint, refusedUnsealed, detail); err != nil {
				return err
			}
			origin.notes = origin.notes[1:]
		case seal == nil && origin.diverged != nil && note.Size > executed:
			return m.refuse(origin, &note.Checkpoint, origin.diverged.Code, origin.diverged.Detail)
		default:
			return nil
		}
	}

	return nil
}

// refusedUnsealed is the code of a refusal if the mirror is larger than the checkpoint and received no seal of its
// size.
const refusedUnsealed = "unsealed"

// proposeVote proposes a vote for a checkpoint that re-execution confirmed, unless [fsm.Machine] would refuse it.
func (m *Machine) proposeVote(origin *region, mirror *fsm.View, next signed) error {
	code, detail, err := origin.objection(mirror, next)
	if err != nil {
		return err
	}
	if code != "" {
		return m.refuse(origin, &next.Checkpoint, code, detail)
	}

	rateLimited := origin.votedUntil > m.now+(VotesAtOnce-1)*VoteMillis
	if origin.voted.pending(next.Size, m.now) || rateLimited {
		return nil
	}

	command, err := m.encodeVote(origin, mirror, next)
	if err != nil || command == nil {
		return err
	}

	origin.votedUntil = max(origin.votedUntil, m.now) + VoteMillis
	origin.voted = proposal{next.Size, m.now}
	m.emit(Propose{
		Command:   command,
		Statement: fsm.StatedVote,
		Origin:    origin.name,
		Size:      next.Size,
	})

	return nil
}

// objection returns why this region must not vote for a checkpoint of the mirror's ledger, or no code.
func (r *region) objection(mirror *fsm.View, next signed) (code, detail string, err error) {
	if r.certified.Size > 0 {
		if other, err := otherRoot(mirror, &r.certified); err != nil || other {
			return certificate.RefusedNotExtending, "it does not extend the attested checkpoint", err
		}
	}

	if r.votedSize() > 0 {
		last := &r.votes[len(r.votes)-1].Checkpoint
		if other, err := otherRoot(mirror, last); err != nil || other {
			return certificate.RefusedNotExtending, "it does not extend the checkpoint that this region voted for", err
		}
		if next.TimeMillis < last.TimeMillis {
			const detail = "its log time is before that of the checkpoint that this region voted for"
			return certificate.RefusedTime, detail, nil
		}
	}

	for i := range r.taken {
		if other, err := otherRoot(mirror, &r.taken[i].Checkpoint); err != nil || other {
			const detail = "it does not extend a checkpoint that another region is bound to"
			return certificate.RefusedNotExtending, detail, err
		}
	}
	return "", "", nil
}

// encodeVote returns the command of a vote, with proofs that the checkpoint extends the region's locks. It returns nil
// if the checkpoint needs no vote.
func (m *Machine) encodeVote(origin *region, mirror *fsm.View, next signed) ([]byte, error) {
	command, err := m.encodeVoteOver(signed{}, origin, mirror.Ledger(), next)
	if !errors.Is(err, fsm.ErrPruned) {
		return command, err
	}

	// The region was away, or slower than the quorum, for longer than hashes are kept. A mirror lacks only hashes that
	// its certificate covers, so the certificate can replace those locks.
	seal, note, err := mirror.NewestCertificate()
	if err != nil || seal == nil || next.Size <= seal.Size {
		return nil, err
	}
	return m.encodeVoteOver(signed{fsm.CertifiedNote(note), *seal.Checkpoint()}, origin, mirror.Ledger(), next)
}

// encodeVoteOver makes the proofs for [fsm.EncodeVoteOver]. If certified is zero, it replaces no lock.
func (m *Machine) encodeVoteOver(certified signed, origin *region, mirror ledger.View, next signed) ([]byte, error) {
	var failed error
	proveFrom := func(size int64) tlog.TreeProof {
		proof, err := mirror.ConsistencyProof(size, next.Size)
		failed = cmp.Or(failed, err)
		return proof
	}

	var proof tlog.TreeProof
	if origin.votedSize() > certified.Size {
		proof = proveFrom(origin.votedSize())
	}

	var taken []tlog.TreeProof
	for i := range origin.taken {
		if size := origin.taken[i].Size; certified.note == nil || size > certified.Size {
			taken = append(taken, proveFrom(size))
		}
	}
	if certified.note != nil {
		taken = append(taken, proveFrom(certified.Size))
	}

	return fsm.EncodeVoteOver(certified.note, origin.name, m.cfg.Document.Version, next.note, proof, taken...), failed
}

func sameRoot(v *fsm.View, c *checkpoint.Checkpoint) (bool, error) {
	// Another region chooses the size, so it must not make this goroutine wait for the archive.
	root, err := v.Ledger().Local().Root(c.Size)
	return err == nil && root == ledger.Hash(c.Root), err
}

// otherRoot reports whether a ledger is known to contradict a checkpoint. Where it is pruned, it contradicts none.
func otherRoot(v *fsm.View, c *checkpoint.Checkpoint) (bool, error) {
	same, err := sameRoot(v, c)
	if errors.Is(err, fsm.ErrPruned) {
		return false, nil
	}
	return err == nil && !same, err
}

// refuse publishes why this region does not cosign a checkpoint: once for each, and at a limited rate, since a
// Byzantine region can sign any number of them.
func (m *Machine) refuse(r *region, c *checkpoint.Checkpoint, code, detail string) error {
	what := refusedCheckpoint{certificate.BodyDigest(c.Body()), c.Size, code}
	tooSoon := r.refusal != nil && m.now-r.refusedAt < RefuseMillis
	if !m.leading || r.self || r.refused == what || tooSoon {
		return nil
	}

	data, err := m.cfg.Signer.Refuse(Refusal{Checkpoint: c, Code: code, Detail: detail})
	if errors.Is(err, ErrUnsigned) {
		m.unsigned = true
		return nil
	}
	if err != nil {
		// A returned error would be taken for a fault of the mirror; see [Views].
		m.failed = fmt.Errorf("sign a refusal: %w", err)
		return nil
	}

	r.refused = what
	r.refusedAt = m.now
	r.refusal = m.encode(KindRefusal, data)

	m.emit(Alarm{AlarmRefuses, r.name, fmt.Sprintf("size %d: %s: %s", c.Size, code, detail)})
	m.publish(TopicVotes, r.name, r.refusal)
	return nil
}

// appliedVote cosigns the checkpoint of an applied vote.
func (m *Machine) appliedVote(r *region, res *fsm.Attested) error {
	r.awaitsLocks = res.Refusal == fsm.RefusedLocks
	if !res.Accepted() {
		// Retry later: this leader may not have applied all entries yet.
		r.voted = proposal{max(res.Size, r.voted.size), m.now}
	}
	if err := m.read(r.load); err != nil {
		return err
	}

	r.dropSettled()
	if !m.leading {
		return nil
	}

	for _, n := range r.votes {
		if n.Size != res.Size || !res.Accepted() || r.evidence != nil || n.Size <= r.certified.Size {
			continue
		}
		if err := m.publishCosignature(r, n.Checkpoint); err != nil {
			return err
		}
	}

	return m.vote(r)
}

func (m *Machine) publishCosignature(r *region, c checkpoint.Checkpoint) error {
	line, err := m.cosign(r, c)
	if err != nil || line == nil {
		return err
	}
	m.publish(TopicVotes, r.name, line)
	m.scheduleExchange(r)
	return nil
}

// signLate signs the checkpoints for which the signature was not there when it was needed.
func (m *Machine) signLate() error {
	if err := m.signSeals(); err != nil || !m.leading {
		return err
	}

	for _, name := range m.names {
		r := m.regions[name]
		for _, n := range r.votes {
			_, cosigned := r.lines[n.Size]
			if cosigned || r.evidence != nil || n.Size <= r.certified.Size || !m.currentDocument(&n.Checkpoint) {
				continue
			}
			if err := m.publishCosignature(r, n.Checkpoint); err != nil {
				return err
			}
		}
	}

	return nil
}

// cosign cosigns a checkpoint that was voted for. While this node runs, it returns the same message for the same
// checkpoint. It returns nil if the signature is not there yet.
func (m *Machine) cosign(r *region, c checkpoint.Checkpoint) ([]byte, error) {
	if line, ok := r.lines[c.Size]; ok {
		return line, nil
	}

	body := c.Body()
	line, err := m.cfg.Signer.Cosign(body, m.now/1000)
	if errors.Is(err, ErrUnsigned) {
		m.unsigned = true
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cosign a checkpoint of region %q: %w", r.name, err)
	}

	r.lines[c.Size] = EncodeCosignature(m.cfg.Document.Version, m.cfg.Region, body, line)
	return r.lines[c.Size], nil
}
