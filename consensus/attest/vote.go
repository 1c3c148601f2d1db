package attest

import (
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
)

// receiveCheckpoint processes a verified checkpoint of a region, its origin. A new checkpoint of another region is
// queued for a vote, the Raft command by which this region commits to cosigning it. An old one, or one that somebody
// else signed with this region's key, is only checked for equivocation. It reports whether the message was useful.
func (m *Machine) receiveCheckpoint(s *Statement) (bool, error) {
	origin := m.regions[s.Origin]

	// A region that has provably equivocated gets no more cosignatures.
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
	if m.own.inFlight != nil && m.own.inFlight.Checkpoint == n.Checkpoint {
		return false, nil
	}
	if origin.isOwn || n.Size <= max(origin.lastVotedSize(), origin.certified.Size) {
		// The checkpoint needs no vote, but it may contradict another one.
		return m.findEvidence(origin, n)
	}

	origin.pendingCheckpoints = append(origin.pendingCheckpoints, n)
	slices.SortStableFunc(origin.pendingCheckpoints, compareSizes)
	if m.cfg.OnCheckpoint != nil {
		m.cfg.OnCheckpoint(origin.name, n.Checkpoint)
	}
	return true, m.findEvidenceOrVote(origin)
}

// lastVotedSize returns the size of the latest checkpoint of r that this region has voted to cosign, or 0.
func (r *regionState) lastVotedSize() int64 {
	if len(r.votes) == 0 {
		return 0
	}
	return r.votes[len(r.votes)-1].Size
}

// hasCheckpoint reports whether this region has recently voted to cosign n, or has queued it for such a vote.
func (r *regionState) hasCheckpoint(n signedCheckpoint) bool {
	same := func(o signedCheckpoint) bool { return o.Checkpoint == n.Checkpoint }
	return slices.ContainsFunc(r.votes, same) || slices.ContainsFunc(r.pendingCheckpoints, same)
}

// dropSettled drops the pending checkpoints of r that need no vote anymore, because this region has voted for one at
// least as large, or a certificate covers them. Of the others, only the largest [fsm.UncertifiedCheckpointsMax] stay.
func (r *regionState) dropSettled() {
	r.dropPendingBelow(max(r.lastVotedSize(), r.certified.Size) + 1)
	r.pendingCheckpoints = r.pendingCheckpoints[max(0, len(r.pendingCheckpoints)-fsm.UncertifiedCheckpointsMax):]
}

func (r *regionState) dropPendingBelow(size int64) {
	r.pendingCheckpoints = slices.DeleteFunc(r.pendingCheckpoints, func(n signedCheckpoint) bool {
		return n.Size < size
	})
}

// findEvidenceOrVote checks whether the known checkpoints of r conflict, which is evidence of equivocation. If they do
// not, it proceeds to the next vote to cosign one of them.
func (m *Machine) findEvidenceOrVote(r *regionState) error {
	if r.evidence == nil {
		if found, err := m.findEvidence(r); err != nil || found {
			return err
		}
	}
	r.dropSettled()
	return m.maybeVote(r)
}

// maybeVote proposes the next vote for origin, if this node is the leader and a vote is possible. A vote is the Raft
// command by which this region commits to cosigning a checkpoint of origin. If there is evidence that origin has
// equivocated, it proposes to record that instead.
func (m *Machine) maybeVote(origin *regionState) error {
	if !m.leading {
		return nil
	}
	if origin.evidence != nil {
		m.proposeEvidence(origin)
		return nil
	}

	if !m.mayVoteFor(origin) {
		return nil
	}

	// Under a new federation document, votes are rejected until the handover has finished, in which this region takes
	// over the other regions' locks. If origin has forked, that may never happen, so check the state instead of filling
	// the Raft log with attempts.
	if origin.awaitsHandover {
		err := m.readOwnState(func(v *fsm.View) error {
			taken, err := v.Attestation().HandoverDoneFor(origin.name)
			origin.awaitsHandover = !taken
			return err
		})
		if err != nil || origin.awaitsHandover {
			return err
		}
	}

	return m.readLedger(origin, func(v *fsm.View) error { return m.voteOnMirror(origin, v) })
}

// mayVoteFor reports whether this node may propose votes for origin.
func (m *Machine) mayVoteFor(origin *regionState) bool {
	if !m.leading || origin.isOwn || origin.evidence != nil {
		return false
	}

	// Once this region has prepared to readmit origin, which restarts its ledger with new keys, it casts no more votes
	// for it under this federation document (docs/spec/safety.md, invariant 5). Nor may it vote while it needs new
	// keys itself: it has equivocated, or may have lost its earlier votes in a recovery.
	frozen := origin.frozenUnderVersion == m.cfg.Document.Version
	return !frozen && !m.own.needsKeys
}

// readLedger calls f with this node's copy of the ledger of r: the applied state if r is this region, and otherwise the
// mirror in which this node replays r's ledger. If there is no mirror, f is not called.
func (m *Machine) readLedger(r *regionState, f func(v *fsm.View) error) error {
	if r.isOwn {
		return m.readOwnState(f)
	}
	if err := m.cfg.Views.Mirror(r.name, f); err != nil {
		return fmt.Errorf("read the ledger of region %q: %w", r.name, err)
	}
	return nil
}

// proposeEvidence proposes a Raft command that records the evidence that r has equivocated, unless it is already
// recorded or was proposed recently.
func (m *Machine) proposeEvidence(r *regionState) {
	// Proposals are tracked by the size of their checkpoint. Evidence has no size, so it uses 1.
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

// voteOnMirror evaluates the latest pending checkpoint of origin that the mirror has reached. Earlier ones need no
// vote, because a certificate covers everything before it.
func (m *Machine) voteOnMirror(origin *regionState, mirror *fsm.View) error {
	verifiedFrom, verified, err := mirror.VerifiedFrom(m.cfg.Document)
	if err != nil {
		return err
	}
	if !verified {
		// The mirror began with a snapshot that is not verified under the regions' current keys. Retired keys may have
		// signed a false state, so it must not lead to a vote (docs/spec/safety.md, "Imported states").
		return m.refuseIfDiverged(origin)
	}

	// A mirror that began with a snapshot can have a later certificate than this machine has received, and no earlier
	// checkpoint.
	certified, err := mirror.CertifiedSize()
	if err != nil {
		return err
	}

	// The applied state shows a vote before its [Applied] event arrives, so the last vote may still be pending.
	origin.dropPendingBelow(max(certified+1, origin.lastVotedSize()+1, verifiedFrom))
	if len(origin.pendingCheckpoints) == 0 {
		return m.maybeAdvanceLock(origin, mirror)
	}

	for _, next := range slices.Backward(origin.pendingCheckpoints) {
		if reached, err := m.voteOnCheckpoint(origin, mirror, next); err != nil || reached {
			return err
		}
	}
	return nil
}

// refuseIfDiverged publishes a refusal to cosign origin's latest pending checkpoint if the mirror has rejected what
// origin serves. It is used while the snapshot that the mirror began with is unverified. That usually lasts only
// seconds, and is not by itself a reason to refuse.
func (m *Machine) refuseIfDiverged(origin *regionState) error {
	if origin.divergence == nil || len(origin.pendingCheckpoints) == 0 {
		return nil
	}

	latest := origin.pendingCheckpoints[len(origin.pendingCheckpoints)-1]
	return m.publishRefusal(origin, &latest.Checkpoint, origin.divergence.Code, origin.divergence.Detail)
}

// maybeAdvanceLock keeps this region's lock on origin from becoming too old to prove. Votes move the lock, so it stays
// behind if a quorum always forms before this region votes. Once the ledger's hashes at that size were pruned,
// operators would have to confirm a checkpoint by hand.
//
// So if the lock is older than the horizon, before which entries may be pruned, this proposes to move it to the latest
// certificate in the mirror of origin's ledger. Hashes are kept far longer than entries, so the consistency proof is
// still available.
func (m *Machine) maybeAdvanceLock(origin *regionState, mirror *fsm.View) error {
	isBeforeHorizon := origin.lock.Size > 0 && origin.lock.Size < mirror.Horizon()
	if !isBeforeHorizon || origin.advanceProposal.isPending(1, m.now) {
		return nil
	}

	unsigned, _, err := mirror.LatestCertificate()
	if err != nil || unsigned == nil || unsigned.Size <= origin.lock.Size {
		return err
	}

	move := attestation.LockMove{Origin: origin.name, To: checkpoint.HeadOf(unsigned.Checkpoint())}
	move.Proof, err = mirror.ProveConsistent(origin.lock, move.To)
	if fsm.IsUnproven(err) {
		return nil // the mirror does not contain the lock; the next checkpoint is refused for that, with an alarm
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

// voteOnCheckpoint compares next, a signed checkpoint of origin, with the checkpoint that the mirror has computed at
// that size. It proposes a vote if they are equal, and otherwise refuses. It reports false if the mirror has yet to
// reach the checkpoint.
func (m *Machine) voteOnCheckpoint(origin *regionState, mirror *fsm.View, next signedCheckpoint) (bool, error) {
	// A vote must extend the lock. But under a new federation document, this region takes over the locks that other
	// regions report, which can be at a checkpoint that has not arrived yet. The origin is at fault only if this one
	// belongs to another ledger.
	if next.Size < origin.lock.Size {
		match, err := compareWithView(mirror, &next.Checkpoint)
		if err == nil && match == matchConflict {
			err = m.publishRefusal(origin, &next.Checkpoint, certificate.RefusedNotExtending, notExtendingDetail)
		}
		return true, err
	}

	mirrorSize, err1 := mirror.Ledger().Size()
	replayed, err2 := findReplayedCheckpoint(mirror, next.Size)
	if err := errors.Join(err1, err2); err != nil {
		return false, err
	}

	var code, detail string
	switch {
	case replayed != nil && *replayed == next.Checkpoint:
		// A region cosigns only what its own replay has produced (docs/spec/safety.md, invariant 3).
		return true, m.proposeVote(origin, mirror, next)
	case replayed != nil:
		code = certificate.RefusedDiverged
		detail = "replay produced a different root, state or time"
	case next.Size < mirrorSize:
		// The mirror has passed this size without computing a checkpoint, so its state at this size can no longer be
		// compared. The next checkpoint covers this one.
		code = refusedUnsealed
		detail = "the ledger that this region received has no checkpoint of this size"
	case next.Size > mirrorSize && origin.divergence != nil:
		// The mirror is stuck before this checkpoint.
		code = origin.divergence.Code
		detail = origin.divergence.Detail
	default:
		return false, nil
	}
	return true, m.publishRefusal(origin, &next.Checkpoint, code, detail)
}

// findReplayedCheckpoint returns the checkpoint that a mirror has computed at a size, or nil if it has none there.
func findReplayedCheckpoint(mirror *fsm.View, size int64) (*checkpoint.Checkpoint, error) {
	// The latest checkpoint usually decides, which saves a search of all of them.
	last, err := mirror.LastCheckpoint()
	if err != nil || last == nil || last.Size < size {
		return nil, err
	}
	if last.Size == size {
		return last.Checkpoint(), nil
	}

	number, err := mirror.CheckpointFrom(size)
	if err != nil {
		return nil, err
	}

	unsigned, err := mirror.CheckpointAt(number)
	if err != nil || unsigned.Size != size {
		return nil, err
	}
	return unsigned.Checkpoint(), nil
}

// refusedUnsealed is the refusal code for a signed checkpoint whose size the mirror has passed without computing one
// there.
const refusedUnsealed = "unsealed"

const notExtendingDetail = "the checkpoint does not extend this region's lock"

// proposeVote proposes the Raft command by which this region commits to cosigning next, a checkpoint that its mirror of
// origin's ledger has reproduced. The command has a consistency proof from the lock. If next must not be cosigned, it
// publishes a refusal instead. It does nothing if a vote is already pending, or if this one exceeds the rate limit; a
// later tick retries.
func (m *Machine) proposeVote(origin *regionState, mirror *fsm.View, next signedCheckpoint) error {
	code, detail, err := origin.findRefusalReason(mirror, next)
	if err != nil {
		return err
	}
	if code != "" {
		return m.publishRefusal(origin, &next.Checkpoint, code, detail)
	}

	// Allow one vote per gap, the minimum time between checkpoints, with a burst of VoteBatchMax: each vote moves
	// voteLimitUsedUntil one gap into the future. Otherwise, an origin that signs a checkpoint after every entry would
	// make this region commit a vote for each.
	gap := m.cfg.Document.CheckpointGap().Milliseconds()
	rateLimited := origin.voteLimitUsedUntil > m.now+(VoteBatchMax-1)*gap

	// Wait for the previous vote, whichever checkpoint it is for. It moves the lock at which this one's proof begins.
	unsettledSize := max(origin.lastVotedSize(), origin.certified.Size) + 1
	if origin.voteProposal.isPending(unsettledSize, m.now) || rateLimited {
		return nil
	}

	proof, err := mirror.ProveConsistent(origin.lock, checkpoint.HeadOf(&next.Checkpoint))
	if err != nil {
		return err
	}

	origin.voteLimitUsedUntil = max(origin.voteLimitUsedUntil, m.now) + gap
	origin.voteProposal = proposal{next.Size, m.now}
	origin.voteProofFrom = origin.lock // if the vote is rejected, this shows whether its proof was outdated
	m.emit(Propose{
		Command:   fsm.EncodeVote(origin.name, m.cfg.Document.Version, next.note, proof),
		Statement: attestation.KindVote,
		Origin:    origin.name,
		Size:      next.Size,
	})

	return nil
}

// findRefusalReason returns a refusal code and detail if this region must not cosign next, a checkpoint that the mirror
// of r's ledger has reproduced. The code is empty if that ledger also contains r's latest certificate and the lock, and
// if the log time does not go backward. What the mirror cannot prove counts as a contradiction (docs/spec/safety.md,
// invariant 7).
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
		m.awaitsSignature = true // the signature is not ready yet
		return nil
	}
	if err != nil {
		// This can run in a callback of Views.Mirror, which would take a returned error to mean that this node's copy
		// of origin's ledger is damaged. Step returns signErr instead.
		m.signErr = fmt.Errorf("sign a refusal: %w", err)
		return nil
	}

	origin.sentRefusal = refusal
	origin.refusalSentAt = m.now
	origin.refusalMessage = m.encodeMessage(KindRefusal, data)

	kind := AlarmRefuses
	if code == certificate.RefusedUnproven {
		kind = AlarmUnproven // the ledger could not be compared, so origin may be honest
	}

	m.emit(Alarm{kind, origin.name, fmt.Sprintf("size %d: %s: %s", cp.Size, code, detail)})
	m.publish(TopicVotes, origin.name, origin.refusalMessage)
	return nil
}

// handleAppliedAdvance reloads this region's lock on r, the size and root that its next vote for r must extend, after a
// Raft command to move it forward. It proposes any pending vote again, because that vote's consistency proof began at
// the old lock.
func (m *Machine) handleAppliedAdvance(r *regionState) error {
	if err := m.readOwnState(r.loadLock); err != nil {
		return err
	}

	r.voteProposal = proposal{}
	return m.maybeVote(r)
}

// handleAppliedVote processes the result of a vote, the Raft command by which this region commits to cosigning a
// checkpoint of origin. An accepted vote makes that checkpoint the lock, which later votes must extend, and the leader
// publishes the cosignature. If the vote was rejected, a retry is scheduled. The leader then proceeds to the next vote.
func (m *Machine) handleAppliedVote(origin *regionState, res *attestation.Result) error {
	// Under a new federation document, votes are rejected until this region has taken over the other regions' locks.
	origin.awaitsHandover = res.Refusal == attestation.RefusedLocks
	if err := m.readOwnState(origin.loadLockAndEvidence); err != nil {
		return err
	}

	switch {
	case res.Accepted():
	case origin.awaitsHandover:
		// maybeVote waits for the handover, which usually takes under a second, and then votes at once.
		origin.voteProposal = proposal{}
	case res.Refusal == attestation.RefusedNotBootstrapped:
		// The first leader of a new region can vote just before it commits the region's first entry. Retry at the next
		// tick, because RetryMillis would delay the origin's certificate until its status reports a problem.
		origin.voteProposal = proposal{}
		return nil
	case res.Size == origin.voteProposal.size && origin.lock != origin.voteProofFrom:
		// A new leader can propose a vote before it has applied its predecessor's last vote. Its proof then begins at
		// an old lock, so retry immediately.
		origin.voteProposal = proposal{}
	default:
		origin.voteProposal = proposal{max(res.Size, origin.voteProposal.size), m.now} // retry after RetryMillis
	}

	origin.dropSettled()
	if err := m.publishCosignature(origin); err != nil {
		return err
	}
	return m.maybeVote(origin)
}

// publishCosignature publishes the cosignature for this region's last vote for r, once per leadership. If the signature
// is not ready, [Machine.retrySigning] publishes it later.
func (m *Machine) publishCosignature(r *regionState) error {
	if !m.leading || r.publishedSize == r.lastVotedSize() {
		return nil
	}

	message, err := m.cosignLastVote(r)
	if err != nil || message == nil {
		return err
	}

	r.publishedSize = r.lastVotedSize()
	m.publish(TopicVotes, r.name, message)
	return nil
}

// retrySigning retries the signatures for which the signer returned [ErrUnsigned]: this region's own checkpoint and, on
// the leader, the cosignatures that are still needed.
func (m *Machine) retrySigning() error {
	if err := m.signLatestCheckpoint(); err != nil {
		return err
	}

	for _, name := range m.regionNames {
		if err := m.publishCosignature(m.regions[name]); err != nil {
			return err
		}
	}
	return nil
}

// cosignLastVote returns the encoded cosignature for this region's last vote for origin. Repeated calls return the
// same bytes. It returns nil if none is needed, or if the signature is not ready yet; the next tick then retries.
func (m *Machine) cosignLastVote(origin *regionState) ([]byte, error) {
	if origin.evidence != nil || origin.lastVotedSize() <= origin.certified.Size {
		return nil, nil
	}

	// Cosign only a vote that Raft has applied, so that no two voters of this region sign conflicting checkpoints.
	voted := &origin.votes[len(origin.votes)-1].Checkpoint
	if !m.isUnderActiveDocument(voted) {
		return nil, nil
	}
	if origin.cosignedSize == voted.Size {
		return origin.cosignature, nil
	}

	body := voted.Body()
	line, err := m.cfg.Signer.Cosign(body, m.now/1000)
	if errors.Is(err, ErrUnsigned) {
		m.awaitsSignature = true
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cosign a checkpoint of region %q: %w", origin.name, err)
	}

	origin.cosignature = EncodeCosignature(m.cfg.Document.Version, m.cfg.Region, body, line)
	origin.cosignedSize = voted.Size
	return origin.cosignature, nil
}
