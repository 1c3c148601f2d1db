package attest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// receiveCheckpoint processes a signed checkpoint of another region, or one of this region that somebody else signed
// with its key.
func (m *Machine) receiveCheckpoint(s *Statement) (bool, error) {
	origin := m.regions[s.Origin]
	if origin.evidence != nil && origin.recorded {
		if s.Checkpoint.Size > origin.votedSize() {
			return true, m.refuse(origin, s.Checkpoint, certificate.RefusedEvidence, "there is proof that the "+
				"region equivocated")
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

func (r *region) knows(n signed) bool {
	same := func(o signed) bool { return o.Checkpoint == n.Checkpoint }
	return slices.ContainsFunc(r.votes, same) || slices.ContainsFunc(r.notes, same)
}

// addNote inserts a checkpoint by size.
func (r *region) addNote(n signed) {
	at, _ := slices.BinarySearchFunc(r.notes, n.Size, func(o signed, size int64) int {
		return cmp.Compare(o.Size, size)
	})
	r.notes = slices.Insert(r.notes, at, n)
	r.trimNotes(NotesMax + 1) // one more, until it is examined
}

// trimNotes drops the notes beyond a limit; the region sends them again if it needs them. The smallest stay, because
// votes are cast in order. So do the largest: of an honest region, only they can still lack a certificate.
func (r *region) trimNotes(limit int) {
	if surplus := len(r.notes) - limit; surplus > 0 {
		largest := len(r.notes) - fsm.UncertifiedSealsMax
		r.notes = slices.Delete(r.notes, largest-surplus, largest)
	}
}

func (r *region) dropSettled() {
	floor := max(r.votedSize(), r.certified.Size)
	r.notes = slices.DeleteFunc(r.notes, func(n signed) bool { return n.Size <= floor })
	r.trimNotes(NotesMax)
	maps.DeleteFunc(r.lines, func(cosigned checkpoint.Checkpoint, _ []byte) bool {
		isVote := func(vote signed) bool { return vote.Checkpoint == cosigned }
		return cosigned.Size <= r.certified.Size || !slices.ContainsFunc(r.votes, isVote)
	})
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
	frozen := r.frozenUnder == m.cfg.Document.Version
	if r.self || m.own.needsKeys || frozen {
		return nil
	}

	// The wait for the locks may never end, so do not fill Raft's log with attempts.
	if r.awaitsLocks {
		err := m.read(func(v *fsm.View) error {
			taken, err := v.Attestation().LocksTakenOn(r.name)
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
	m.emit(Propose{
		Command:   fsm.EncodeEvidence(r.name, r.evidence),
		Statement: attestation.KindEvidence,
		Origin:    r.name,
	})
}

// voteByMirror finds the next seal to vote for in the mirror, and its checkpoint. Votes are cast in order, so that each
// seal can be certified.
func (m *Machine) voteByMirror(origin *region, mirror *fsm.View) error {
	verifiedFrom, verified, err := mirror.VerifiedFrom(m.cfg.Document)
	if err != nil {
		return err
	}
	if !verified {
		return m.awaitVerification(origin)
	}

	executed, err := mirror.Ledger().Size()
	if err != nil {
		return err
	}

	// After state sync, the mirror can have a later certificate than this machine has received, and no earlier seal.
	certified, err := mirror.CertifiedSize()
	if err != nil {
		return err
	}
	certified = max(certified, origin.certified.Size)

	// The state shows a vote before its [Applied] event arrives and drops its note. The search for a seal begins after
	// that vote, so the note would look unsealed.
	votableFrom := max(certified+1, origin.votedSize()+1, verifiedFrom)
	origin.notes = slices.DeleteFunc(origin.notes, func(n signed) bool { return n.Size < votableFrom })

	// The region does not sign what it sealed under an earlier document any more.
	leastSize := max(votableFrom, origin.lock.Size)
	number, err := mirror.SealUnder(m.cfg.Document.Version, leastSize)
	if err != nil {
		return err
	}

	var seal *entry.Seal
	if number < mirror.Seals() {
		if seal, err = mirror.SealAt(number); err != nil {
			return err
		}
	}

	origin.wants = seal != nil
	if len(origin.notes) == 0 {
		return m.advanceLock(origin, mirror)
	}
	return m.voteOnNotes(origin, mirror, seal, executed)
}

// awaitVerification casts no vote, because the state of the mirror may be false. That usually lasts only seconds, so
// it refuses a checkpoint only if the mirror has reported a problem.
func (m *Machine) awaitVerification(origin *region) error {
	if origin.diverged == nil || len(origin.notes) == 0 {
		return nil
	}
	return m.refuse(origin, &origin.notes[0].Checkpoint, origin.diverged.Code, origin.diverged.Detail)
}

// advanceLock proposes to move a lock that is older than the mirror's horizon to the mirror's certificate. That happens
// if the quorum is always faster than this region, which then never votes. Hashes are kept far longer than the horizon,
// so the proof is still available.
func (m *Machine) advanceLock(origin *region, mirror *fsm.View) error {
	old := origin.lock.Size > 0 && origin.lock.Size < mirror.Horizon()
	if !old || origin.advanced.pending(1, m.now) {
		return nil
	}

	seal, _, err := mirror.LatestCertificate()
	if err != nil || seal == nil || seal.Size <= origin.lock.Size {
		return err
	}

	move := attestation.LockMove{Origin: origin.name, To: checkpoint.HeadOf(seal.Checkpoint())}
	move.Proof, err = mirror.ProveConsistent(origin.lock, move.To)
	if fsm.IsUnproven(err) {
		return nil // the next checkpoint is refused for the same reason, with an alarm
	}
	if err != nil {
		return err
	}

	origin.advanced = proposal{move.To.Size, m.now}
	m.emit(Propose{
		Command:   fsm.EncodeAdvanceLock(m.cfg.Document.Version, move),
		Statement: attestation.KindAdvance,
		Origin:    origin.name,
		Size:      move.To.Size,
	})
	return nil
}

// voteOnNotes refuses and drops the waiting checkpoints that can get no vote, smallest first, and votes for the one
// that matches seal. seal is the next one to vote for, or nil if the mirror has none. executed is the mirror's size.
func (m *Machine) voteOnNotes(origin *region, mirror *fsm.View, seal *entry.Seal, executed int64) error {
	for len(origin.notes) > 0 {
		note := origin.notes[0]
		switch {
		case note.Size < origin.lock.Size:
			// Skip it. Otherwise a Byzantine region could stop the votes for an honest origin by reporting its second
			// uncertified checkpoint. The origin is at fault only if the checkpoint is of another ledger.
			is, err := verdictOn(mirror, &note.Checkpoint)
			if err == nil && is == differs {
				err = m.refuse(origin, &note.Checkpoint, certificate.RefusedNotExtending, notExtending)
			}
			if err != nil {
				return err
			}
			origin.notes = origin.notes[1:]
		case seal != nil && note.Size == seal.Size:
			origin.wants = false
			if note.Checkpoint != *seal.Checkpoint() {
				return m.refuse(origin, &note.Checkpoint, certificate.RefusedDiverged,
					"replay produced a different root, state or time")
			}
			return m.proposeVote(origin, mirror, note)
		case seal != nil && note.Size < seal.Size, seal == nil && note.Size < executed:
			// The mirror got no seal of this size and has advanced, so its state at this size is lost. The next
			// checkpoint covers this one.
			const detail = "the ledger that this region received has no checkpoint of this size"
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

const notExtending = "the checkpoint does not extend this region's lock"

// proposeVote proposes a vote for a checkpoint that re-execution confirmed, unless [fsm.Machine] would refuse it.
func (m *Machine) proposeVote(origin *region, mirror *fsm.View, next signed) error {
	code, detail, err := origin.objection(mirror, next)
	if err != nil {
		return err
	}
	if code != "" {
		return m.refuse(origin, &next.Checkpoint, code, detail)
	}

	gap := m.cfg.Document.CheckpointGap().Milliseconds()
	rateLimited := origin.votedUntil > m.now+(VoteBatchMax-1)*gap
	if origin.voted.pending(next.Size, m.now) || rateLimited {
		return nil
	}

	proof, err := mirror.ProveConsistent(origin.lock, checkpoint.HeadOf(&next.Checkpoint))
	if err != nil {
		return err
	}

	origin.votedUntil = max(origin.votedUntil, m.now) + gap
	origin.voted = proposal{next.Size, m.now}
	origin.votedFrom = origin.lock
	m.emit(Propose{
		Command:   fsm.EncodeVote(origin.name, m.cfg.Document.Version, next.note, proof),
		Statement: attestation.KindVote,
		Origin:    origin.name,
		Size:      next.Size,
	})

	return nil
}

// objection returns why this region must not vote for a checkpoint of the mirror's ledger, or no code. What the mirror
// cannot prove counts as a contradiction.
func (r *region) objection(mirror *fsm.View, next signed) (code, detail string, err error) {
	switch err := mirror.Contains(r.lock); {
	case errors.Is(err, merkle.ErrPruned):
		return certificate.RefusedUnproven, "this region's lock is older than the ledger's hashes; " +
			"its operators must confirm a checkpoint with `bizra region lock`", nil
	case fsm.IsUnproven(err):
		return certificate.RefusedNotExtending, notExtending, nil
	case err != nil:
		return "", "", err
	}

	switch err := mirror.Contains(checkpoint.HeadOf(&r.certified)); {
	case fsm.IsUnproven(err):
		return certificate.RefusedNotExtending, "the checkpoint does not extend the attested checkpoint", nil
	case err != nil:
		return "", "", err
	}

	if len(r.votes) > 0 && next.TimeMillis < r.votes[len(r.votes)-1].TimeMillis {
		return certificate.RefusedTime, "the checkpoint's log time is earlier than the last " +
			"checkpoint this region voted for", nil
	}
	return "", "", nil
}

// refuse publishes why this region does not cosign a checkpoint: once for each, and at a limited rate, since a
// Byzantine region can sign any number of them.
func (m *Machine) refuse(origin *region, point *checkpoint.Checkpoint, code, detail string) error {
	what := refusedCheckpoint{certificate.BodyDigest(point.Body()), point.Size, code}
	tooSoon := origin.refusal != nil && m.now-origin.refusedAt < RefuseMillis
	if !m.leading || origin.self || origin.refused == what || tooSoon {
		return nil
	}

	data, err := m.cfg.Signer.Refuse(Refusal{Checkpoint: point, Code: code, Detail: detail})
	if errors.Is(err, ErrUnsigned) {
		m.unsigned = true
		return nil
	}
	if err != nil {
		// A returned error would be taken for a fault of the mirror; see [Views].
		m.failed = fmt.Errorf("sign a refusal: %w", err)
		return nil
	}

	origin.refused = what
	origin.refusedAt = m.now
	origin.refusal = m.encode(KindRefusal, data)

	kind := AlarmRefuses
	if code == certificate.RefusedUnproven {
		kind = AlarmUnproven
	}

	m.emit(Alarm{kind, origin.name, fmt.Sprintf("size %d: %s: %s", point.Size, code, detail)})
	m.publish(TopicVotes, origin.name, origin.refusal)
	return nil
}

// appliedAdvance repeats a vote that was proposed meanwhile, because its proof began at the old lock.
func (m *Machine) appliedAdvance(r *region) error {
	if err := m.read(r.loadLock); err != nil {
		return err
	}

	r.voted = proposal{}
	return m.vote(r)
}

// appliedVote cosigns the checkpoint of an applied vote.
func (m *Machine) appliedVote(origin *region, res *attestation.Result) error {
	origin.awaitsLocks = res.Refusal == attestation.RefusedLocks
	if err := m.read(origin.load); err != nil {
		return err
	}

	switch {
	case res.Accepted():
	case res.Size == origin.voted.size && origin.lock != origin.votedFrom:
		// A new leader can vote before it has applied its predecessor's last vote. Its proof then begins at an old
		// lock.
		origin.voted = proposal{}
	default:
		origin.voted = proposal{max(res.Size, origin.voted.size), m.now} // retry later
	}

	origin.dropSettled()
	if !m.leading {
		return nil
	}

	for _, n := range origin.votes {
		if n.Size != res.Size || !res.Accepted() || origin.evidence != nil || n.Size <= origin.certified.Size {
			continue
		}
		if err := m.publishCosignature(origin, n.Checkpoint); err != nil {
			return err
		}
	}

	return m.vote(origin)
}

func (m *Machine) publishCosignature(r *region, c checkpoint.Checkpoint) error {
	line, err := m.cosign(r, c)
	if err != nil || line == nil {
		return err
	}
	m.publish(TopicVotes, r.name, line)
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
			_, cosigned := r.lines[n.Checkpoint]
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
	if line, ok := r.lines[c]; ok {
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

	r.lines[c] = EncodeCosignature(m.cfg.Document.Version, m.cfg.Region, body, line)
	return r.lines[c], nil
}
