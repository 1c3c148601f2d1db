package attest

import (
	"bytes"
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
	r := m.regions[s.Origin]
	if r.evidence != nil && r.recorded {
		if s.Checkpoint.Size > r.votedSize() {
			return true, m.refuse(r, s.Checkpoint, certificate.RefusedEvidence, "the region provably lied")
		}
		return false, nil
	}

	n := signed{s.Note, *s.Checkpoint}
	if r.knows(n) || r.self && slices.ContainsFunc(m.own.seals, func(s *sealed) bool { return bytes.Equal(s.note, n.note) }) {
		return false, nil
	}
	if r.self || n.Size <= max(r.votedSize(), r.certified.Size) {
		// It needs no vote, but it may contradict another one.
		return m.findEvidence(r, n)
	}

	r.addNote(n)
	if m.cfg.OnCheckpoint != nil {
		m.cfg.OnCheckpoint(r.name, n.Checkpoint)
	}
	return true, m.examine(r)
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
		return int(min(1, max(-1, o.Size-size)))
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
	if r.awaitsLocks { // possibly for ever, so do not fill Raft's log with attempts
		if err := m.read(func(v *fsm.View) error {
			taken, err := v.LocksTakenOn(r.name)
			r.awaitsLocks = !taken
			return err
		}); err != nil || r.awaitsLocks {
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

// voteByMirror finds the next seal to vote for in the copy, and its checkpoint. Votes are cast in order, so that each
// seal can be certified.
func (m *Machine) voteByMirror(r *region, v *fsm.View) error {
	executed, err := v.Ledger().Size()
	if err != nil {
		return err
	}

	// The region does not sign what it sealed under an earlier document any more.
	takenSize := r.takenSize()
	number, err := v.SealUnder(m.cfg.Document.Version, max(r.votedSize()+1, r.certified.Size+1, takenSize))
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
	for len(r.notes) > 0 {
		n := r.notes[0]
		switch {
		case n.Size < takenSize:
			// Skip it. Otherwise a liar could stop the votes for an honest origin by reporting its second uncertified
			// checkpoint.
			if err := m.refuse(r, &n.Checkpoint, certificate.RefusedNotExtending, "other regions are bound to a larger checkpoint"); err != nil {
				return err
			}
			r.notes = r.notes[1:]
		case seal != nil && n.Size == seal.Size:
			r.wants = false
			if n.Checkpoint != *seal.Checkpoint() {
				return m.refuse(r, &n.Checkpoint, certificate.RefusedDiverged, "re-execution gives another root, state or time")
			}
			return m.proposeVote(r, v, n)
		case seal != nil && n.Size < seal.Size, seal == nil && n.Size < executed:
			// The copy got no seal of this size and has advanced, so its state at this size is lost. The next
			// checkpoint covers this one.
			if err := m.refuse(r, &n.Checkpoint, refusedUnsealed, "the ledger that this region received has no seal of this size"); err != nil {
				return err
			}
			r.notes = r.notes[1:]
		case seal == nil && r.diverged != nil && n.Size > executed:
			return m.refuse(r, &n.Checkpoint, r.diverged.Code, r.diverged.Detail)
		default:
			return nil
		}
	}

	return nil
}

// refusedUnsealed is the code of a refusal if the copy is larger than the checkpoint and received no seal of its size.
const refusedUnsealed = "unsealed"

// proposeVote proposes a vote for a checkpoint that re-execution confirmed, unless [fsm.Machine] would refuse it.
func (m *Machine) proposeVote(r *region, v *fsm.View, n signed) error {
	var proof []ledger.Hash
	if r.certified.Size > 0 {
		if same, err := sameRoot(v, &r.certified); err != nil {
			return err
		} else if !same {
			return m.refuse(r, &n.Checkpoint, certificate.RefusedNotExtending, "it does not extend the certified checkpoint")
		}
	}

	if r.votedSize() > 0 {
		last := &r.votes[len(r.votes)-1].Checkpoint
		same, err := sameRoot(v, last)
		if err != nil {
			return err
		}
		if !same {
			return m.refuse(r, &n.Checkpoint, certificate.RefusedNotExtending, "it does not extend the checkpoint that this region voted for")
		}
		if n.TimeMillis < last.TimeMillis {
			return m.refuse(r, &n.Checkpoint, certificate.RefusedTime, "its log time is before that of the checkpoint that this region voted for")
		}
		if proof, err = v.Ledger().ConsistencyProof(last.Size, n.Size); err != nil {
			return err
		}
	}

	taken, refusal, err := takenProofs(r, v, n)
	if err != nil {
		return err
	}
	if refusal != "" {
		return m.refuse(r, &n.Checkpoint, certificate.RefusedNotExtending, refusal)
	}
	if r.voted.pending(n.Size, m.now) || r.votedUntil > m.now+(VotesAtOnce-1)*VoteMillis {
		return nil
	}

	r.votedUntil = max(r.votedUntil, m.now) + VoteMillis
	r.voted = proposal{n.Size, m.now}
	m.emit(Propose{
		Command:   fsm.EncodeVote(r.name, m.cfg.Document.Version, n.note, proof, taken...),
		Statement: fsm.StatedVote,
		Origin:    r.name,
		Size:      n.Size,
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

// refuse publishes why this region does not cosign a checkpoint: once for each, and at a limited rate, since a liar can
// sign any number of them.
func (m *Machine) refuse(r *region, c *checkpoint.Checkpoint, code, detail string) error {
	what := refusedCheckpoint{certificate.BodyDigest(c.Body()), c.Size, code}
	if !m.leading || r.self || r.refused == what || r.refusal != nil && m.now-r.refusedAt < RefuseMillis {
		return nil
	}

	data, err := m.cfg.Signer.Refuse(Refusal{Checkpoint: c, Code: code, Detail: detail})
	if errors.Is(err, ErrUnsigned) {
		m.unsigned = true
		return nil
	}
	if err != nil {
		m.failed = fmt.Errorf("sign a refusal: %w", err) // not returned, as it would be taken for a fault of the copy, see [Views]
		return nil
	}

	r.refused, r.refusedAt, r.refusal = what, m.now, m.encode(KindRefusal, data)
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
			if _, signed := r.lines[n.Size]; signed || r.evidence != nil || n.Size <= r.certified.Size || !m.currentDocument(&n.Checkpoint) {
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
