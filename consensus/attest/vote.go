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
	if origin.evidence != nil && origin.evidenceRecorded {
		if s.Checkpoint.Size > origin.lastVotedSize() {
			return true, m.publishRefusal(origin, s.Checkpoint, certificate.RefusedEvidence, "there is proof that the "+
				"region equivocated")
		}
		return false, nil
	}

	n := signedCheckpoint{s.Note, *s.Checkpoint}
	if origin.hasCheckpoint(n) {
		return false, nil
	}

	sameNote := func(own *ownCheckpoint) bool { return bytes.Equal(own.note, n.note) }
	if origin.isOwn && slices.ContainsFunc(m.own.uncertified, sameNote) {
		return false, nil
	}
	if origin.isOwn || n.Size <= max(origin.lastVotedSize(), origin.certified.Size) {
		// It needs no vote, but it may contradict another one.
		return m.findEvidence(origin, n)
	}

	origin.addNote(n)
	if m.cfg.OnCheckpoint != nil {
		m.cfg.OnCheckpoint(origin.name, n.Checkpoint)
	}
	return true, m.findEvidenceOrVote(origin)
}

func (r *regionState) lastVotedSize() int64 {
	if len(r.votes) == 0 {
		return 0
	}
	return r.votes[len(r.votes)-1].Size
}

func (r *regionState) hasCheckpoint(n signedCheckpoint) bool {
	same := func(o signedCheckpoint) bool { return o.Checkpoint == n.Checkpoint }
	return slices.ContainsFunc(r.votes, same) || slices.ContainsFunc(r.pendingNotes, same)
}

// addNote inserts a checkpoint by size.
func (r *regionState) addNote(n signedCheckpoint) {
	at, _ := slices.BinarySearchFunc(r.pendingNotes, n.Size, func(o signedCheckpoint, size int64) int {
		return cmp.Compare(o.Size, size)
	})
	r.pendingNotes = slices.Insert(r.pendingNotes, at, n)
	r.trimNotes(NotesMax + 1) // one more, until it is examined
}

// trimNotes drops the notes beyond a limit; the region sends them again if it needs them. The smallest stay, because
// votes are cast in order. So do the largest: of an honest region, only they can still lack a certificate.
func (r *regionState) trimNotes(limit int) {
	if surplus := len(r.pendingNotes) - limit; surplus > 0 {
		largest := len(r.pendingNotes) - fsm.UncertifiedSealsMax
		r.pendingNotes = slices.Delete(r.pendingNotes, largest-surplus, largest)
	}
}

func (r *regionState) dropSettled() {
	floor := max(r.lastVotedSize(), r.certified.Size)
	r.pendingNotes = slices.DeleteFunc(r.pendingNotes, func(n signedCheckpoint) bool { return n.Size <= floor })
	r.trimNotes(NotesMax)
	maps.DeleteFunc(r.cosignatures, func(cosigned checkpoint.Checkpoint, _ []byte) bool {
		isVote := func(vote signedCheckpoint) bool { return vote.Checkpoint == cosigned }
		return cosigned.Size <= r.certified.Size || !slices.ContainsFunc(r.votes, isVote)
	})
}

// findEvidenceOrVote looks for contradicting checkpoints, then for one to vote for.
func (m *Machine) findEvidenceOrVote(r *regionState) error {
	if r.evidence == nil {
		if found, err := m.findEvidence(r); err != nil || found {
			return err
		}
	}
	r.dropSettled()
	return m.maybeVote(r)
}

// maybeVote proposes the next vote for a region if this node leads.
func (m *Machine) maybeVote(r *regionState) error {
	if !m.leading {
		return nil
	}
	if r.evidence != nil {
		m.proposeEvidence(r)
		return nil
	}
	frozen := r.frozenUnder == m.cfg.Document.Version
	if r.isOwn || m.own.needsKeys || frozen {
		return nil
	}

	// The wait for the locks may never end, so do not fill Raft's log with attempts.
	if r.awaitsHandover {
		err := m.readOwnState(func(v *fsm.View) error {
			taken, err := v.Attestation().LocksTakenOn(r.name)
			r.awaitsHandover = !taken
			return err
		})
		if err != nil || r.awaitsHandover {
			return err
		}
	}

	return m.readLedger(r, func(v *fsm.View) error { return m.voteOnMirror(r, v) })
}

// readLedger reads the ledger of any region, including this one.
func (m *Machine) readLedger(r *regionState, f func(v *fsm.View) error) error {
	if r.isOwn {
		return m.readOwnState(f)
	}
	if err := m.cfg.Views.Mirror(r.name, f); err != nil {
		return fmt.Errorf("read the ledger of region %q: %w", r.name, err)
	}
	return nil
}

func (m *Machine) proposeEvidence(r *regionState) {
	if r.evidenceRecorded || r.evidenceProposal.isPending(1, m.now) {
		return
	}
	r.evidenceProposal = proposal{1, m.now}
	m.emit(Propose{
		Command:   fsm.EncodeEvidence(r.name, r.evidence),
		Statement: attestation.KindEvidence,
		Origin:    r.name,
	})
}

// voteOnMirror finds the next seal to vote for in the mirror, and its checkpoint. Votes are cast in order, so that each
// seal can be certified.
func (m *Machine) voteOnMirror(origin *regionState, mirror *fsm.View) error {
	verifiedFrom, verified, err := mirror.VerifiedFrom(m.cfg.Document)
	if err != nil {
		return err
	}
	if !verified {
		return m.refuseIfDiverged(origin)
	}

	mirrorSize, err := mirror.Ledger().Size()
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
	votableFrom := max(certified+1, origin.lastVotedSize()+1, verifiedFrom)
	origin.pendingNotes = slices.DeleteFunc(origin.pendingNotes, func(n signedCheckpoint) bool {
		return n.Size < votableFrom
	})

	// The region does not sign what it sealed under an earlier document any more.
	minSealSize := max(votableFrom, origin.lock.Size)
	number, err := mirror.SealUnder(m.cfg.Document.Version, minSealSize)
	if err != nil {
		return err
	}

	var seal *entry.Seal
	if number < mirror.Seals() {
		if seal, err = mirror.SealAt(number); err != nil {
			return err
		}
	}

	origin.awaitsCheckpoint = seal != nil
	if len(origin.pendingNotes) == 0 {
		return m.maybeAdvanceLock(origin, mirror)
	}
	return m.voteOnNotes(origin, mirror, seal, mirrorSize)
}

// refuseIfDiverged casts no vote, because the state of the mirror may be false. That usually lasts only seconds, so
// it refuses a checkpoint only if the mirror has reported a problem.
func (m *Machine) refuseIfDiverged(origin *regionState) error {
	if origin.divergence == nil || len(origin.pendingNotes) == 0 {
		return nil
	}
	return m.publishRefusal(origin, &origin.pendingNotes[0].Checkpoint,
		origin.divergence.Code, origin.divergence.Detail)
}

// maybeAdvanceLock proposes to move a lock that is older than the mirror's horizon to the mirror's certificate. That
// happens if the quorum is always faster than this region, which then never votes. Hashes are kept far longer than the
// horizon, so the proof is still available.
func (m *Machine) maybeAdvanceLock(origin *regionState, mirror *fsm.View) error {
	isBeforeHorizon := origin.lock.Size > 0 && origin.lock.Size < mirror.Horizon()
	if !isBeforeHorizon || origin.advanceProposal.isPending(1, m.now) {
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

	origin.advanceProposal = proposal{move.To.Size, m.now}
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
func (m *Machine) voteOnNotes(origin *regionState, mirror *fsm.View, seal *entry.Seal, mirrorSize int64) error {
	for len(origin.pendingNotes) > 0 {
		note := origin.pendingNotes[0]
		switch {
		case note.Size < origin.lock.Size:
			// Skip it. Otherwise a Byzantine region could stop the votes for an honest origin by reporting its second
			// uncertified checkpoint. The origin is at fault only if the checkpoint is of another ledger.
			match, err := compareWithView(mirror, &note.Checkpoint)
			if err == nil && match == matchConflict {
				err = m.publishRefusal(origin, &note.Checkpoint, certificate.RefusedNotExtending, notExtendingDetail)
			}
			if err != nil {
				return err
			}
			origin.pendingNotes = origin.pendingNotes[1:]
		case seal != nil && note.Size == seal.Size:
			origin.awaitsCheckpoint = false
			if note.Checkpoint != *seal.Checkpoint() {
				return m.publishRefusal(origin, &note.Checkpoint, certificate.RefusedDiverged,
					"replay produced a different root, state or time")
			}
			return m.proposeVote(origin, mirror, note)
		case seal != nil && note.Size < seal.Size, seal == nil && note.Size < mirrorSize:
			// The mirror got no seal of this size and has advanced, so its state at this size is lost. The next
			// checkpoint covers this one.
			const detail = "the ledger that this region received has no checkpoint of this size"
			if err := m.publishRefusal(origin, &note.Checkpoint, refusedUnsealed, detail); err != nil {
				return err
			}
			origin.pendingNotes = origin.pendingNotes[1:]
		case seal == nil && origin.divergence != nil && note.Size > mirrorSize:
			return m.publishRefusal(origin, &note.Checkpoint, origin.divergence.Code, origin.divergence.Detail)
		default:
			return nil
		}
	}

	return nil
}

// refusedUnsealed is the code of a refusal if the mirror is larger than the checkpoint and received no seal of its
// size.
const refusedUnsealed = "unsealed"

const notExtendingDetail = "the checkpoint does not extend this region's lock"

// proposeVote proposes a vote for a checkpoint that re-execution confirmed, unless [fsm.Machine] would refuse it.
func (m *Machine) proposeVote(origin *regionState, mirror *fsm.View, next signedCheckpoint) error {
	code, detail, err := origin.findRefusalReason(mirror, next)
	if err != nil {
		return err
	}
	if code != "" {
		return m.publishRefusal(origin, &next.Checkpoint, code, detail)
	}

	gap := m.cfg.Document.CheckpointGap().Milliseconds()
	rateLimited := origin.votesChargedUntil > m.now+(VoteBatchMax-1)*gap
	if origin.voteProposal.isPending(next.Size, m.now) || rateLimited {
		return nil
	}

	proof, err := mirror.ProveConsistent(origin.lock, checkpoint.HeadOf(&next.Checkpoint))
	if err != nil {
		return err
	}

	origin.votesChargedUntil = max(origin.votesChargedUntil, m.now) + gap
	origin.voteProposal = proposal{next.Size, m.now}
	origin.voteProofFrom = origin.lock
	m.emit(Propose{
		Command:   fsm.EncodeVote(origin.name, m.cfg.Document.Version, next.note, proof),
		Statement: attestation.KindVote,
		Origin:    origin.name,
		Size:      next.Size,
	})

	return nil
}

// findRefusalReason returns why this region must not vote for a checkpoint of the mirror's ledger, or no code. What the
// mirror cannot prove counts as a contradiction.
func (r *regionState) findRefusalReason(mirror *fsm.View, next signedCheckpoint) (code, detail string, err error) {
	switch err := mirror.Contains(r.lock); {
	case errors.Is(err, merkle.ErrPruned):
		return certificate.RefusedUnproven, "this region's lock is older than the ledger's hashes; " +
			"its operators must confirm a checkpoint with `bizra region lock`", nil
	case fsm.IsUnproven(err):
		return certificate.RefusedNotExtending, notExtendingDetail, nil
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

// publishRefusal publishes why this region does not cosign a checkpoint: once for each, and at a limited rate, since a
// Byzantine region can sign any number of them.
func (m *Machine) publishRefusal(origin *regionState, cp *checkpoint.Checkpoint, code, detail string) error {
	refusal := refusedCheckpoint{certificate.BodyDigest(cp.Body()), cp.Size, code}
	tooSoon := origin.refusalMessage != nil && m.now-origin.refusalSentAt < RefuseMillis
	if !m.leading || origin.isOwn || origin.sentRefusal == refusal || tooSoon {
		return nil
	}

	data, err := m.cfg.Signer.Refuse(Refusal{Checkpoint: cp, Code: code, Detail: detail})
	if errors.Is(err, ErrUnsigned) {
		m.awaitsSignature = true
		return nil
	}
	if err != nil {
		// A returned error would be taken for a fault of the mirror; see [Views].
		m.signErr = fmt.Errorf("sign a refusal: %w", err)
		return nil
	}

	origin.sentRefusal = refusal
	origin.refusalSentAt = m.now
	origin.refusalMessage = m.encodeMessage(KindRefusal, data)

	kind := AlarmRefuses
	if code == certificate.RefusedUnproven {
		kind = AlarmUnproven
	}

	m.emit(Alarm{kind, origin.name, fmt.Sprintf("size %d: %s: %s", cp.Size, code, detail)})
	m.publish(TopicVotes, origin.name, origin.refusalMessage)
	return nil
}

// handleAppliedAdvance repeats a vote that was proposed meanwhile, because its proof began at the old lock.
func (m *Machine) handleAppliedAdvance(r *regionState) error {
	if err := m.readOwnState(r.loadLock); err != nil {
		return err
	}

	r.voteProposal = proposal{}
	return m.maybeVote(r)
}

// handleAppliedVote cosigns the checkpoint of an applied vote.
func (m *Machine) handleAppliedVote(origin *regionState, res *attestation.Result) error {
	origin.awaitsHandover = res.Refusal == attestation.RefusedLocks
	if err := m.readOwnState(origin.loadLockAndEvidence); err != nil {
		return err
	}

	switch {
	case res.Accepted():
	case res.Size == origin.voteProposal.size && origin.lock != origin.voteProofFrom:
		// A new leader can vote before it has applied its predecessor's last vote. Its proof then begins at an old
		// lock.
		origin.voteProposal = proposal{}
	default:
		origin.voteProposal = proposal{max(res.Size, origin.voteProposal.size), m.now} // retry later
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

	return m.maybeVote(origin)
}

func (m *Machine) publishCosignature(r *regionState, c checkpoint.Checkpoint) error {
	message, err := m.cosignVote(r, c)
	if err != nil || message == nil {
		return err
	}
	m.publish(TopicVotes, r.name, message)
	return nil
}

// retrySigning signs the checkpoints for which the signature was not there when it was needed.
func (m *Machine) retrySigning() error {
	if err := m.signAgreedSeals(); err != nil || !m.leading {
		return err
	}

	for _, name := range m.regionNames {
		r := m.regions[name]
		for _, n := range r.votes {
			_, cosigned := r.cosignatures[n.Checkpoint]
			if cosigned || r.evidence != nil || n.Size <= r.certified.Size || !m.isUnderActiveDocument(&n.Checkpoint) {
				continue
			}
			if err := m.publishCosignature(r, n.Checkpoint); err != nil {
				return err
			}
		}
	}

	return nil
}

// cosignVote cosigns a checkpoint that was voted for. While this node runs, it returns the same message for the same
// checkpoint. It returns nil if the signature is not there yet.
func (m *Machine) cosignVote(r *regionState, c checkpoint.Checkpoint) ([]byte, error) {
	if line, ok := r.cosignatures[c]; ok {
		return line, nil
	}

	body := c.Body()
	line, err := m.cfg.Signer.Cosign(body, m.now/1000)
	if errors.Is(err, ErrUnsigned) {
		m.awaitsSignature = true
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cosign a checkpoint of region %q: %w", r.name, err)
	}

	r.cosignatures[c] = EncodeCosignature(m.cfg.Document.Version, m.cfg.Region, body, line)
	return r.cosignatures[c], nil
}
