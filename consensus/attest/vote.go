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

// receiveCheckpoint processes a verified checkpoint. A new checkpoint of another region is queued for a vote. An old
// one, or one that somebody else signed with this region's key, is only checked for equivocation. It reports whether
// the message was useful.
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

	// Anybody can replay this region's checkpoints to it, so drop those without reading the state.
	sameNote := func(own *ownCheckpoint) bool { return bytes.Equal(own.note, n.note) }
	if origin.isOwn && slices.ContainsFunc(m.own.uncertified, sameNote) {
		return false, nil
	}
	if origin.isOwn || n.Size <= max(origin.lastVotedSize(), origin.certified.Size) {
		// The checkpoint needs no vote, but it may contradict another one.
		return m.findEvidence(origin, n)
	}

	origin.addPendingCheckpoint(n)
	if m.cfg.OnCheckpoint != nil {
		m.cfg.OnCheckpoint(origin.name, n.Checkpoint)
	}
	return true, m.findEvidenceOrVote(origin)
}

// lastVotedSize returns the size of the latest checkpoint of r that this region has voted for, or 0.
func (r *regionState) lastVotedSize() int64 {
	if len(r.votes) == 0 {
		return 0
	}
	return r.votes[len(r.votes)-1].Size
}

// hasCheckpoint reports whether n is among the latest votes for r, or among its pending notes.
func (r *regionState) hasCheckpoint(n signedCheckpoint) bool {
	same := func(o signedCheckpoint) bool { return o.Checkpoint == n.Checkpoint }
	return slices.ContainsFunc(r.votes, same) || slices.ContainsFunc(r.pendingCheckpoints, same)
}

// addPendingCheckpoint inserts a checkpoint into pendingCheckpoints, which is sorted by size.
func (r *regionState) addPendingCheckpoint(n signedCheckpoint) {
	at, _ := slices.BinarySearchFunc(r.pendingCheckpoints, n.Size, func(o signedCheckpoint, size int64) int {
		return cmp.Compare(o.Size, size)
	})
	r.pendingCheckpoints = slices.Insert(r.pendingCheckpoints, at, n)
	r.trimPendingCheckpoints(NotesMax + 1) // one extra, until the new note has been checked for evidence
}

// trimPendingCheckpoints drops pending notes from the middle until at most limit remain; the origin resends any that it
// still needs. The smallest stay, because votes are cast in order. So do the largest, because an honest origin has
// certificates for all others.
func (r *regionState) trimPendingCheckpoints(limit int) {
	if surplus := len(r.pendingCheckpoints) - limit; surplus > 0 {
		largest := len(r.pendingCheckpoints) - fsm.UncertifiedSealsMax
		r.pendingCheckpoints = slices.Delete(r.pendingCheckpoints, largest-surplus, largest)
	}
}

// dropSettled drops the pending notes that a vote or a certificate already covers. It also drops the cached
// cosignatures of checkpoints that are certified, or no longer among the latest votes.
func (r *regionState) dropSettled() {
	coveredSize := max(r.lastVotedSize(), r.certified.Size)
	r.pendingCheckpoints = slices.DeleteFunc(r.pendingCheckpoints, func(n signedCheckpoint) bool {
		return n.Size <= coveredSize
	})
	r.trimPendingCheckpoints(NotesMax)
	maps.DeleteFunc(r.cosignatures, func(cosigned checkpoint.Checkpoint, _ []byte) bool {
		isVote := func(vote signedCheckpoint) bool { return vote.Checkpoint == cosigned }
		return cosigned.Size <= r.certified.Size || !slices.ContainsFunc(r.votes, isVote)
	})
}

// findEvidenceOrVote checks the known checkpoints of r for equivocation. If it finds none, it proceeds to the next
// vote.
func (m *Machine) findEvidenceOrVote(r *regionState) error {
	if r.evidence == nil {
		if found, err := m.findEvidence(r); err != nil || found {
			return err
		}
	}
	r.dropSettled()
	return m.maybeVote(r)
}

// maybeVote proposes the next vote for origin, if this node is the leader and a vote is possible. If there is evidence
// against origin, it proposes that instead.
func (m *Machine) maybeVote(origin *regionState) error {
	if !m.leading {
		return nil
	}
	if origin.evidence != nil {
		m.proposeEvidence(origin)
		return nil
	}

	// A region that has prepared to readmit the origin must not vote for it under this document (docs/design/safety.md,
	// invariant 5). Nor may a region that needs new keys: it has equivocated, or may have lost its earlier votes in a
	// recovery.
	frozen := origin.frozenUnderVersion == m.cfg.Document.Version
	if origin.isOwn || m.own.needsKeys || frozen {
		return nil
	}

	// Votes are rejected until the lock handover for this origin has finished. If the origin has forked, that may never
	// happen, so check the state instead of filling the Raft log with attempts.
	if origin.awaitsHandover {
		err := m.readOwnState(func(v *fsm.View) error {
			taken, err := v.Attestation().LocksTakenOn(origin.name)
			origin.awaitsHandover = !taken
			return err
		})
		if err != nil || origin.awaitsHandover {
			return err
		}
	}

	return m.readLedger(origin, func(v *fsm.View) error { return m.voteOnMirror(origin, v) })
}

// readLedger calls f with the ledger of r: the applied state for this region, and the mirror for any other. If there is
// no mirror, f is not called.
func (m *Machine) readLedger(r *regionState, f func(v *fsm.View) error) error {
	if r.isOwn {
		return m.readOwnState(f)
	}
	if err := m.cfg.Views.Mirror(r.name, f); err != nil {
		return fmt.Errorf("read the ledger of region %q: %w", r.name, err)
	}
	return nil
}

// proposeEvidence proposes to record the evidence against r, unless it is already recorded or was proposed recently.
func (m *Machine) proposeEvidence(r *regionState) {
	// Evidence has no size, so its proposal uses 1.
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

// voteOnMirror finds the next seal to vote for in the origin's mirror, and compares it with the origin's pending
// checkpoints. Votes are cast in order, so that each seal can be certified.
func (m *Machine) voteOnMirror(origin *regionState, mirror *fsm.View) error {
	verifiedFrom, verified, err := mirror.VerifiedFrom(m.cfg.Document)
	if err != nil {
		return err
	}
	if !verified {
		// The mirror began with an imported state that is not verified under the active keys. That state may be false,
		// so it must not lead to a vote (docs/design/safety.md, "Imported states").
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

	// The applied state shows a vote before its [Applied] event arrives and drops its note. The search for a seal
	// begins after that vote, so the note would be refused as unsealed if it stayed.
	votableFrom := max(certified+1, origin.lastVotedSize()+1, verifiedFrom)
	origin.pendingCheckpoints = slices.DeleteFunc(origin.pendingCheckpoints, func(n signedCheckpoint) bool {
		return n.Size < votableFrom
	})

	// Skip seals from an earlier federation document, because the origin no longer signs them.
	minSealSize := max(votableFrom, origin.lock.Size)
	number, err := mirror.SealFromDocument(m.cfg.Document.Version, minSealSize)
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
	if len(origin.pendingCheckpoints) == 0 {
		return m.maybeAdvanceLock(origin, mirror)
	}
	return m.voteOnCheckpoints(origin, mirror, seal, mirrorSize)
}

// refuseIfDiverged refuses the origin's smallest pending checkpoint if the mirror has reported a divergence. It is used
// while the mirror is unverified. That usually lasts only seconds, and is not by itself a reason to refuse.
func (m *Machine) refuseIfDiverged(origin *regionState) error {
	if origin.divergence == nil || len(origin.pendingCheckpoints) == 0 {
		return nil
	}
	return m.publishRefusal(origin, &origin.pendingCheckpoints[0].Checkpoint,
		origin.divergence.Code, origin.divergence.Detail)
}

// maybeAdvanceLock proposes to move the lock to the mirror's latest certificate, if the lock is older than the mirror's
// horizon. That happens when a quorum always forms before this region votes. The lock would otherwise outlive its
// hashes, and operators would have to confirm a checkpoint. Hashes are kept far longer than the horizon, so the
// consistency proof is still available.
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

// voteOnCheckpoints goes through the origin's pending checkpoints, smallest first. It refuses or skips those that
// cannot get a vote, and proposes a vote for the one that equals seal. seal is the mirror's next seal to vote for, or
// nil if it has none.
func (m *Machine) voteOnCheckpoints(origin *regionState, mirror *fsm.View, seal *entry.Seal, mirrorSize int64) error {
	for len(origin.pendingCheckpoints) > 0 {
		note := origin.pendingCheckpoints[0]
		switch {
		case note.Size < origin.lock.Size:
			// A handover can move the lock past a checkpoint of an honest origin: a Byzantine region only has to report
			// the origin's second uncertified checkpoint. Skip the first, or votes would stop. The origin is at fault
			// only if the checkpoint belongs to another ledger.
			match, err := compareWithView(mirror, &note.Checkpoint)
			if err == nil && match == matchConflict {
				err = m.publishRefusal(origin, &note.Checkpoint, certificate.RefusedNotExtending, notExtendingDetail)
			}
			if err != nil {
				return err
			}
			origin.pendingCheckpoints = origin.pendingCheckpoints[1:]
		case seal != nil && note.Size == seal.Size:
			origin.awaitsCheckpoint = false

			// A region cosigns only what its own replay has produced (docs/design/safety.md, invariant 3).
			if note.Checkpoint != *seal.Checkpoint() {
				return m.publishRefusal(origin, &note.Checkpoint, certificate.RefusedDiverged,
					"replay produced a different root, state or time")
			}
			return m.proposeVote(origin, mirror, note)
		case seal != nil && note.Size < seal.Size, seal == nil && note.Size < mirrorSize:
			// The mirror has passed this size without a seal, so its state at this size can no longer be compared. The
			// next checkpoint covers this one.
			const detail = "the ledger that this region received has no checkpoint of this size"
			if err := m.publishRefusal(origin, &note.Checkpoint, refusedUnsealed, detail); err != nil {
				return err
			}
			origin.pendingCheckpoints = origin.pendingCheckpoints[1:]
		case seal == nil && origin.divergence != nil && note.Size > mirrorSize:
			// The mirror is stuck before this checkpoint.
			return m.publishRefusal(origin, &note.Checkpoint, origin.divergence.Code, origin.divergence.Detail)
		default:
			return nil // wait for the mirror to catch up, or for an earlier checkpoint
		}
	}

	return nil
}

// refusedUnsealed is the refusal code for a checkpoint that the mirror has passed without receiving a seal of its size.
const refusedUnsealed = "unsealed"

const notExtendingDetail = "the checkpoint does not extend this region's lock"

// proposeVote proposes a vote for a checkpoint that the mirror has reproduced, with a consistency proof from the lock.
// If the checkpoint must not get a vote, it publishes a refusal instead. It does nothing if the vote is already pending
// or exceeds the rate limit; a later tick retries.
func (m *Machine) proposeVote(origin *regionState, mirror *fsm.View, next signedCheckpoint) error {
	code, detail, err := origin.findRefusalReason(mirror, next)
	if err != nil {
		return err
	}
	if code != "" {
		return m.publishRefusal(origin, &next.Checkpoint, code, detail)
	}

	// Each vote moves voteLimitUsedUntil one gap into the future, and at most VoteBatchMax gaps may be outstanding.
	// Without this limit, an origin that seals after every entry would make this region commit a vote for each seal.
	gap := m.cfg.Document.CheckpointGap().Milliseconds()
	rateLimited := origin.voteLimitUsedUntil > m.now+(VoteBatchMax-1)*gap
	if origin.voteProposal.isPending(next.Size, m.now) || rateLimited {
		return nil
	}

	proof, err := mirror.ProveConsistent(origin.lock, checkpoint.HeadOf(&next.Checkpoint))
	if err != nil {
		return err
	}

	origin.voteLimitUsedUntil = max(origin.voteLimitUsedUntil, m.now) + gap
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

// findRefusalReason returns the refusal code and detail if this region must not vote for next, a checkpoint that the
// mirror has reproduced. The code is empty if next extends both the lock and the latest certificate, and its log time
// does not go backward. What the mirror cannot prove counts as a contradiction (docs/design/safety.md, invariant 7).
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

// publishRefusal signs and publishes why this region does not cosign a checkpoint, and raises an alarm. Only the leader
// does so. It always returns nil: a failure of the signer is stored in m.signErr.
func (m *Machine) publishRefusal(origin *regionState, cp *checkpoint.Checkpoint, code, detail string) error {
	// A Byzantine origin can sign any number of bad checkpoints, so refuse each only once, and at a limited rate.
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
		// This runs inside Views.Mirror, which would take a returned error for a damaged mirror.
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

// handleAppliedAdvance reloads the lock after a command to advance it. It proposes any pending vote again, because that
// vote's consistency proof began at the old lock.
func (m *Machine) handleAppliedAdvance(r *regionState) error {
	if err := m.readOwnState(r.loadLock); err != nil {
		return err
	}

	r.voteProposal = proposal{}
	return m.maybeVote(r)
}

// handleAppliedVote processes the result of a vote command. If the vote was accepted, the leader cosigns its checkpoint
// and publishes the cosignature. If it was rejected, a retry is scheduled. The leader then proceeds to the next vote.
func (m *Machine) handleAppliedVote(origin *regionState, res *attestation.Result) error {
	origin.awaitsHandover = res.Refusal == attestation.RefusedLocks
	if err := m.readOwnState(origin.loadLockAndEvidence); err != nil {
		return err
	}

	switch {
	case res.Accepted():
	case res.Size == origin.voteProposal.size && origin.lock != origin.voteProofFrom:
		// A new leader can propose a vote before it has applied its predecessor's last vote. Its proof then begins at
		// an old lock, so retry immediately.
		origin.voteProposal = proposal{}
	default:
		origin.voteProposal = proposal{max(res.Size, origin.voteProposal.size), m.now} // retry after RetryMillis
	}

	origin.dropSettled()
	if !m.leading {
		return nil
	}

	// Cosign only what is in the applied lock, so that no two voters of this region sign conflicting checkpoints.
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

// publishCosignature cosigns a checkpoint of r that this region has voted for, and publishes the cosignature. If the
// signature is not ready, [Machine.retrySigning] publishes it later.
func (m *Machine) publishCosignature(r *regionState, c checkpoint.Checkpoint) error {
	message, err := m.cosignVote(r, c)
	if err != nil || message == nil {
		return err
	}
	m.publish(TopicVotes, r.name, message)
	return nil
}

// retrySigning retries the signatures for which the signer returned [ErrUnsigned]: this region's own checkpoints and,
// on the leader, the cosignatures that are still needed.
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

// cosignVote returns the encoded cosignature message for a checkpoint of r that this region has voted for. It caches
// the message, so repeated calls return the same bytes. It returns nil if the signature is not ready yet.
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
