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
	if origin.certified.Size > 0 {
		same, err := sameRoot(mirror, &origin.certified)
		if err != nil {
			return err
		}
		if !same {
			return m.refuse(origin, &next.Checkpoint, certificate.RefusedNotExtending,
				"it does not extend the attested checkpoint")
		}
	}

	var proof []ledger.Hash
	if origin.votedSize() > 0 {
		last := &origin.votes[len(origin.votes)-1].Checkpoint
		same, err := sameRoot(mirror, last)
		if err != nil {
			return err
		}
		if !same {
			return m.refuse(origin, &next.Checkpoint, certificate.RefusedNotExtending,
				"it does not extend the checkpoint that this region voted for")
		}
		if next.TimeMillis < last.TimeMillis {
			return m.refuse(origin, &next.Checkpoint, certificate.RefusedTime,
				"its log time is before that of the checkpoint that this region voted for")
		}
		if proof, err = mirror.Ledger().ConsistencyProof(last.Size, next.Size); err != nil {
			return err
		}
	}

	taken, refusal, err := takenProofs(origin, mirror, next)
	if err != nil {
		return err
	}
	if refusal != "" {
		return m.refuse(origin, &next.Checkpoint, certificate.RefusedNotExtending, refusal)
	}

	rateLimited := origin.votedUntil > m.now+(VotesAtOnce-1)*VoteMillis
	if origin.voted.pending(next.Size, m.now) || rateLimited {
		return nil
	}

	origin.votedUntil = max(origin.votedUntil, m.now) + VoteMillis
	origin.voted = proposal{next.Size, m.now}
	m.emit(Propose{
		Command:   fsm.EncodeVote(origin.name, m.cfg.Document.Version, next.note, proof, taken...),
		Statement: fsm.StatedVote,
		Origin:    origin.name,
		Size:      next.Size,
	})

	return nil
}

// takenProofs proves that a checkpoint extends those that the region took over, or says why it does not.
func takenProofs(r *region, v *fsm.View, n signed) (proofs []tlog.TreeProof, refusal string, err error) {
	for i := range r.taken {
		c := &r.taken[i].Checkpoint
		if same, err := sameRoot(v, c); err != nil || !same {
			return nil, "it does not extend a checkpoint that another region is bound to", err
		}
		proof, err := v.Ledger().ConsistencyProof(c.Size, n.Size)
		if err != nil {
			return nil, "", err
		}
		proofs = append(proofs, proof)
	}
	return proofs, "", nil
}

func sameRoot(v *fsm.View, c *checkpoint.Checkpoint) (bool, error) {
	root, err := v.Ledger().Root(c.Size)
	return root == ledger.Hash(c.Root), err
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
