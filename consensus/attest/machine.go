package attest

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits and times.
const (
	// RetryMillis is how long to wait for the result of a Raft proposal before proposing it again.
	RetryMillis = 5_000
	// RefuseMillis is the minimum time between two refusals of a region's checkpoints.
	RefuseMillis = 1_000
	// VoteBatchMax is the burst size of the rate limit on votes, which allows one vote per origin and
	// [federation.Document.CheckpointGap]. The limit protects this region's Raft from an origin that seals as fast as
	// it can.
	VoteBatchMax = 64
)

// Config configures a [Machine].
type Config struct {
	Region   string               // this region
	Document *federation.Document // used until the region's ledger contains one
	Views    Views
	Signer   RegionSigner
	// Open parses and verifies a message. Default: [Open].
	Open func(data []byte, doc *federation.Document) (*Statement, error)
	// OnCheckpoint is called with each new checkpoint of another region that waits for a vote. It must not block, and
	// may be nil.
	OnCheckpoint func(origin string, c checkpoint.Checkpoint)
	// OnOwnCertificate is called with each received certificate of this region, before anything else is signed. It must
	// not block, and may be nil.
	OnOwnCertificate func(note []byte)
}

func (c Config) validate() error {
	if c.Document == nil || c.Views == nil || c.Signer == nil {
		return errors.New("attest: Document, Views and Signer must be set")
	}
	if _, ok := c.Document.Region(c.Region); !ok {
		return fmt.Errorf("attest: the federation document has no region %q", c.Region)
	}
	return nil
}

// Machine decides what one voter signs, proposes and sends. It is not safe for concurrent use.
type Machine struct {
	cfg                Config
	documentDigest     [32]byte
	cosignaturesNeeded int   // for a certificate: the quorum minus the origin
	now                int64 // time of the current step, in Unix milliseconds
	leading            bool
	own                ownState
	regions            map[string]*regionState // including this region, for evidence against it
	regionNames        []string                // keys of regions, sorted
	counts             Counts
	outputs            []Output // of the current step
	signErr            error    // fatal error of the signer while a mirror was being read; Step returns it

	awaitsSignature bool // the signer returned ErrUnsigned, so the next tick must retry
}

// Counts counts received messages.
type Counts struct {
	Received int // all
	Invalid  int // invalid under every document and at every time
	Other    int // under another federation document, or of a newer message version; ignored
	Useless  int // without effect: known, old, or for another region
}

// ownState tracks the certification of this region's own ledger.
type ownState struct {
	agreedCheckpoints       int64          // checkpoints below this number may be signed
	certifiedCheckpoints    int64          // checkpoints below this number are certified, or covered by a certificate
	reportedCheckpoints     int64          // its value at the start, or at the last [NewCertificate] from Raft
	certifiedSize           int64          // entries covered by the latest applied certificate
	certificate             []byte         // the latest applied certificate
	receivedCertificateSize int64          // entries covered by the latest received, unapplied certificate
	inFlight                *ownCheckpoint // the latest signed checkpoint; nil once it is certified
	certificateProposal     proposal
	awaitedSize             int64 // the largest number of entries for whose certificate a client has waited
	needsKeys               bool  // the region must not vote; see [documents.View.NeedsKeys]
}

// ownCheckpoint is a checkpoint of this region that is signed but not certified yet.
type ownCheckpoint struct {
	signedCheckpoint
	number int64
}

// proposal records the latest Raft proposal of one kind, so that it is not repeated before [RetryMillis] have passed.
type proposal struct {
	size     int64 // of the checkpoint, or 1 for evidence; 0 if nothing was proposed
	atMillis int64
}

// isPending reports whether a proposal for at least this size was made within the last [RetryMillis].
func (p proposal) isPending(size, now int64) bool {
	return p.size >= size && now-p.atMillis < RetryMillis
}

// regionState is what the machine knows about one region of the federation, called the origin below.
type regionState struct {
	name  string
	isOwn bool // the origin is this voter's region

	// Votes for the origin's checkpoints.
	lock               checkpoint.TreeHead   // the next vote must extend it
	frozenUnderVersion int64                 // see [attestation.Lock]
	votes              []signedCheckpoint    // applied votes, oldest first
	pendingCheckpoints []signedCheckpoint    // beyond the last vote; sorted by size, and only the latest few
	certificate        []byte                // the origin's latest verified certificate
	certified          checkpoint.Checkpoint // the checkpoint in that certificate

	// Evidence against the origin.
	evidence         []byte // encoded, or nil; an origin with evidence gets no votes
	evidenceRecorded bool   // this region's Raft has applied the evidence
	evidenceReported bool   // this node has raised the alarm
	evidenceProposal proposal

	// Proposals that move the lock.
	voteProposal       proposal
	voteProofFrom      checkpoint.TreeHead // the lock at which the consistency proof in voteProposal begins
	advanceProposal    proposal            // see [Machine.maybeAdvanceLock]
	voteLimitUsedUntil int64               // state of the rate limit; see [Machine.proposeVote]
	awaitsHandover     bool                // the last vote was rejected with [attestation.RefusedLocks]

	// This region's responses to the origin's checkpoints.
	divergence     *Diverged // why the mirror is stuck, or nil
	refusalMessage []byte    // the latest refusal, encoded
	sentRefusal    refusedCheckpoint
	refusalSentAt  int64
	cosignature    []byte // the encoded message for the vote of cosignedSize, which is resent unchanged
	cosignedSize   int64
	publishedSize  int64 // of the last vote whose cosignature this leader has published

	// What the origin has sent.
	receivedCosignature   *Statement        // its latest cosignature of a checkpoint of this region, or nil
	receivedRefusal       refusedCheckpoint // the checkpoint of this region that it refused last
	receivedRefusalDetail string
	alarmedCertificate    []byte // the last of its certificates that raised an alarm

	exchange exchangeState
}

// signedCheckpoint is a checkpoint together with its signed note.
type signedCheckpoint struct {
	note []byte
	checkpoint.Checkpoint
}

func compareSizes(a, b signedCheckpoint) int { return cmp.Compare(a.Size, b.Size) }

// parseNotes parses signed checkpoints (C2SP signed notes) that were verified earlier. It does not check their
// signatures again.
func parseNotes(notes [][]byte) ([]signedCheckpoint, error) {
	var all []signedCheckpoint
	for _, note := range notes {
		c, err := parseNoteBody(note)
		if err != nil {
			return nil, fmt.Errorf("parse an applied checkpoint: %w", err)
		}
		all = append(all, signedCheckpoint{note, *c})
	}
	return all, nil
}

// refusedCheckpoint identifies a refusal by the checkpoint's body digest and size, and the refusal code.
type refusedCheckpoint struct {
	digest [32]byte
	size   int64
	code   string
}

// New returns the attestation state machine of a voter. It has no storage of its own, so it starts from what the
// region's Raft has applied.
func New(cfg Config, nowMillis int64) (*Machine, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if cfg.Open == nil {
		cfg.Open = Open
	}

	m := &Machine{cfg: cfg, now: nowMillis}
	m.resetRegions()
	if err := m.readOwnState(m.loadAppliedState); err != nil {
		return nil, err
	}
	m.own.reportedCheckpoints = m.own.certifiedCheckpoints
	return m, nil
}

// resetRegions discards this region's checkpoint in flight and all per-region state, and creates an empty state for
// each region in the federation document. It is called at the start and for each new document, under which earlier
// signatures no longer count.
func (m *Machine) resetRegions() {
	doc := m.cfg.Document
	m.documentDigest = doc.Digest()
	m.cosignaturesNeeded = federation.Quorum(len(doc.Regions)) - 1
	m.own.inFlight = nil
	m.own.certificateProposal = proposal{}
	m.regions = map[string]*regionState{}
	m.regionNames = nil
	for i := range doc.Regions {
		name := doc.Regions[i].Name
		m.regionNames = append(m.regionNames, name)
		m.regions[name] = &regionState{name: name, isOwn: name == m.cfg.Region}
	}
}

// loadAppliedState reloads what this region's Raft has applied: for each region, the lock, the votes and any evidence
// of equivocation; and this region's latest certificate. If the federation document has changed, it first replaces
// every element of m.regions, so pointers to them become stale.
func (m *Machine) loadAppliedState(v *fsm.View) error {
	doc, err := v.Document()
	switch {
	case err == nil && doc.Version != m.cfg.Document.Version:
		m.cfg.Document = doc
		if err := m.cfg.validate(); err != nil {
			return err
		}
		m.resetRegions()
	case err != nil && !errors.Is(err, fsm.ErrNotFound):
		return err
	}

	for _, name := range m.regionNames {
		if err := m.regions[name].loadLockAndEvidence(v); err != nil {
			return err
		}
	}

	// A region that has equivocated, or was recovered from one disk, must not vote until it has new keys.
	if m.own.needsKeys, err = v.Documents().NeedsKeys(); err != nil {
		return err
	}
	return m.loadCertified(v)
}

// readOwnState calls f with the state that this region has applied.
func (m *Machine) readOwnState(f func(v *fsm.View) error) error {
	if err := m.cfg.Views.Own(f); err != nil {
		return fmt.Errorf("read the region's state: %w", err)
	}
	return nil
}

// loadLock reads this region's lock on r from the applied state: the size and root of r's ledger that the next vote for
// r must extend. It also reads the checkpoints of r that this region last voted to cosign.
func (r *regionState) loadLock(v *fsm.View) error {
	lock, err := v.Attestation().Lock(r.name)
	if err != nil {
		return err
	}

	r.lock = lock.Head
	r.frozenUnderVersion = lock.FrozenUnder
	r.votes, err = parseNotes(lock.Votes)
	return err
}

// loadLockAndEvidence reads from the applied state this region's lock on r, the size and root that its next vote for r
// must extend, and any recorded evidence that r has signed conflicting checkpoints.
func (r *regionState) loadLockAndEvidence(v *fsm.View) error {
	if err := r.loadLock(v); err != nil {
		return err
	}

	e, err := v.Attestation().Evidence(r.name)
	switch {
	case errors.Is(err, fsm.ErrNotFound):
		return nil
	case err != nil:
		return err
	}

	r.evidence, err = e.Marshal()
	r.evidenceRecorded = true
	return err
}

// Step processes an event and returns what the caller must do. An error means that this node's storage or keys failed;
// the machine must not be used after it.
func (m *Machine) Step(nowMillis int64, ev Event) ([]Output, error) {
	if nowMillis < m.now {
		m.shiftTimersBack(m.now - nowMillis)
	}
	m.now = nowMillis
	m.outputs = nil

	err := m.handleEvent(ev)
	if err == nil {
		err = m.advanceExchanges()
	}
	err = errors.Join(err, m.signErr) // publishRefusal stores a signer's failure instead of returning it

	out := m.outputs
	m.outputs = nil
	return out, err
}

// shiftTimersBack moves all stored times back after the wall clock was set back by millis. Otherwise, retries and rate
// limits would stall until the clock reached its old value.
func (m *Machine) shiftTimersBack(millis int64) {
	m.own.certificateProposal.atMillis -= millis
	for _, name := range m.regionNames {
		r := m.regions[name]
		r.voteProposal.atMillis -= millis
		r.advanceProposal.atMillis -= millis
		r.voteLimitUsedUntil -= millis
		r.evidenceProposal.atMillis -= millis
		r.refusalSentAt -= millis
		r.exchange.retryAt -= millis
		r.exchange.certificateDueAt -= millis
		r.exchange.ackedAt -= millis
	}
}

// handleEvent passes an event to its handler. [Executed] and [Diverged] come from a mirror, so they are ignored for
// this region and for unknown ones.
func (m *Machine) handleEvent(ev Event) error {
	switch ev := ev.(type) {
	case Tick:
		return m.handleTick()
	case Leading:
		return m.handleLeadershipChange(ev.Leading)
	case Agreed:
		// A majority of the voters computed the same checkpoints up to this one.
		m.own.agreedCheckpoints = max(m.own.agreedCheckpoints, ev.Number+1)
		return m.signLatestCheckpoint()
	case Awaited:
		m.own.awaitedSize = max(m.own.awaitedSize, ev.Size)
		return nil
	case Applied:
		return m.handleApplied(&ev.Result)
	case Executed:
		r, ok := m.regions[ev.Origin]
		if !ok || r.isOwn {
			return nil
		}
		r.divergence = nil // the mirror has advanced, so it is no longer stuck
		return m.findEvidenceOrVote(r)
	case Diverged:
		r, ok := m.regions[ev.Origin]
		if !ok || r.isOwn {
			return nil
		}
		// The code goes into a signed refusal, which other regions must be able to parse.
		if !slices.Contains(divergenceCodes(), ev.Code) {
			ev.Code = certificate.RefusedDiverged
		}
		r.divergence = &ev
		return m.maybeVote(r)
	case Received:
		return m.receiveMessage(ev.Data)
	case Requested:
		return m.handleRequest(ev.Region, ev.Exchange)
	case Responded:
		return m.receiveExchange(ev.Region, ev.Exchange)
	default:
		return fmt.Errorf("attest: unknown event %T", ev)
	}
}

// divergenceCodes returns the codes that a [Diverged] may have.
func divergenceCodes() []string {
	return []string{
		certificate.RefusedDiverged, certificate.RefusedEntry, certificate.RefusedTime, certificate.RefusedUnproven,
	}
}

// emit adds an output to the result of the current step.
func (m *Machine) emit(o Output) { m.outputs = append(m.outputs, o) }

// publish emits a message for a gossip topic. region is empty except for [TopicVotes].
func (m *Machine) publish(topic, region string, data []byte) {
	m.emit(Publish{Topic{topic, region}, data})
}

// encodeMessage wraps a payload in a [Message] with the version of the active federation document.
func (m *Machine) encodeMessage(kind Kind, payload []byte) []byte {
	return (&Message{Kind: kind, Document: m.cfg.Document.Version, Payload: payload}).Encode()
}

// handleTick retries delayed signatures and exchanges. On the leader, it also retries lost Raft proposals.
func (m *Machine) handleTick() error {
	if m.awaitsSignature {
		m.awaitsSignature = false
		if err := m.retrySigning(); err != nil {
			return err
		}
	}

	for _, name := range m.regionNames {
		m.retryExchangeIfDue(m.regions[name])
	}

	if !m.leading {
		return nil
	}
	if err := m.maybeCertify(); err != nil {
		return err
	}

	for _, name := range m.regionNames {
		r := m.regions[name]
		unrecordedEvidence := r.evidence != nil && !r.evidenceRecorded
		if len(r.pendingCheckpoints) > 0 || unrecordedEvidence {
			// Reload the lock, because operators can replace it (region.confirm) without an [Applied] event.
			if err := m.readOwnState(r.loadLock); err != nil {
				return err
			}

			// This proposes either the next vote to cosign a checkpoint of r, or the evidence that r equivocated.
			if err := m.maybeVote(r); err != nil {
				return err
			}
		}
	}

	return nil
}

// handleLeadershipChange starts or stops acting for the region. A new leader finishes its predecessor's work: it
// republishes the checkpoint in flight and the cosignatures, and repeats the proposals. Those may already be applied,
// which is harmless because [fsm.Machine] accepts duplicates.
func (m *Machine) handleLeadershipChange(leading bool) error {
	if m.leading == leading {
		return nil
	}

	// leading stays false until signLatestCheckpoint has returned. Otherwise, that call would publish a new checkpoint,
	// and this function would publish it again.
	m.leading = false

	// Forget the retry timers, so that a new leader acts immediately. Also forget the other regions'
	// acknowledgments, which may be stale.
	m.own.certificateProposal = proposal{}
	for _, name := range m.regionNames {
		r := m.regions[name]
		r.voteProposal = proposal{}
		r.evidenceProposal = proposal{}
		r.publishedSize = 0
		r.exchange = exchangeState{request: r.exchange.request}
	}

	if !leading {
		return nil
	}

	// A Raft snapshot may have changed the applied state without any [Applied] event. This loads it too.
	if err := m.signLatestCheckpoint(); err != nil {
		return err
	}
	m.leading = true

	if err := m.publishCheckpoint(); err != nil {
		return err
	}

	for _, name := range m.regionNames {
		r := m.regions[name]
		if err := m.findEvidenceOrVote(r); err != nil {
			return err
		}

		// A vote is committed before it is cosigned, and the previous leader may have crashed in between.
		if err := m.publishCosignature(r); err != nil {
			return err
		}

		// Start the exchange now. Gossip will not resend the cosignatures that the previous leader received.
		m.hastenRetry(r)
		m.retryExchangeIfDue(r)
	}

	return nil
}

// handleApplied processes the result of an attestation command that this region's Raft has applied or rejected. Such a
// command records a vote to cosign another region's checkpoint, a certificate of this region, or evidence of
// equivocation. Or it moves locks: for each other region, the size and root that the next vote for it must extend.
func (m *Machine) handleApplied(res *attestation.Result) error {
	// This command is about all regions, so it has no origin.
	if res.Kind == attestation.KindLocks {
		return m.handleAppliedLocks()
	}

	r, ok := m.regions[res.Origin]
	if !ok {
		return nil
	}

	switch res.Kind {
	case attestation.KindVote:
		return m.handleAppliedVote(r, res)
	case attestation.KindAdvance:
		return m.handleAppliedAdvance(r)
	case attestation.KindCertificate:
		return m.handleAppliedCertificate(res)
	default:
		return m.handleAppliedEvidence(r, res)
	}
}

// handleAppliedLocks resumes voting for other regions' checkpoints after a lock handover. Under a new federation
// document, a region must not vote until it has taken over the locks that the other regions report, or it could
// contradict an earlier certificate (docs/spec/safety.md, invariant 6).
func (m *Machine) handleAppliedLocks() error {
	if err := m.readOwnState(m.loadAppliedState); err != nil {
		return err
	}
	for _, name := range m.regionNames {
		if err := m.findEvidenceOrVote(m.regions[name]); err != nil {
			return err
		}
	}
	return nil
}

// handleAppliedEvidence processes the result of a Raft command that records evidence: two conflicting checkpoints that
// the accused region has signed. The first time, it drops that region's pending checkpoints, raises an alarm
// and, on the leader, publishes the evidence.
func (m *Machine) handleAppliedEvidence(accused *regionState, res *attestation.Result) error {
	if !res.Accepted() {
		accused.evidence = nil // our evidence is invalid, which must be a bug
		return nil
	}

	// evidenceRecorded does not show whether the alarm was raised. The state can be ahead of the events, so an earlier
	// event may have loaded the evidence already.
	if accused.evidenceReported {
		return nil
	}
	if err := m.readOwnState(m.loadAppliedState); err != nil {
		return err
	}

	// Look the region up again, because loadAppliedState may have replaced all of them.
	accused = m.regions[accused.name]
	if accused == nil || accused.evidence == nil {
		return nil // a newer document has removed the region or given it new keys
	}

	accused.evidenceReported = true
	accused.pendingCheckpoints = nil
	m.emit(Alarm{
		AlarmEvidence, accused.name,
		"the region signed two conflicting checkpoints; this region no longer votes for it",
	})
	if m.leading {
		m.publish(TopicEvidence, "", m.encodeEvidence(accused))
	}
	return nil
}

// encodeEvidence returns the message that carries the evidence that r has equivocated.
func (m *Machine) encodeEvidence(r *regionState) []byte {
	return EncodeEvidence(m.cfg.Document.Version, r.name, r.evidence)
}

// regionsWithEvidence returns the sorted names of the regions that this node can prove to have equivocated.
func (m *Machine) regionsWithEvidence() []string {
	var names []string
	for _, name := range m.regionNames {
		if m.regions[name].evidence != nil {
			names = append(names, name)
		}
	}
	return names
}

// receiveMessage verifies a message from another node, and passes it to the handler for its kind. Each handler reports
// whether the message was useful, which only feeds [Counts]. An invalid message is counted, but is not an error.
func (m *Machine) receiveMessage(data []byte) error {
	m.counts.Received++
	s, err := m.cfg.Open(data, m.cfg.Document)
	switch {
	// The sender has another version of the federation document or of the message format, and may be honest.
	case errors.Is(err, ErrOtherDocument):
		m.counts.Other++
		return nil
	case err != nil:
		m.counts.Invalid++
		return nil //nolint:nilerr // invalid messages are only counted
	}

	var useful bool
	switch s.Kind {
	case KindCheckpoint:
		useful, err = m.receiveCheckpoint(s)
	case KindCosignature:
		useful, err = m.receiveCosignature(s)
	case KindCertificate:
		useful, err = m.receiveCertificate(s)
	case KindRefusal:
		useful = m.receiveRefusal(s)
	default:
		useful, err = m.receiveEvidence(s)
	}

	if !useful {
		m.counts.Useless++
	}
	return err
}

// receiveEvidence processes verified evidence that a region has signed conflicting checkpoints. This node immediately
// stops voting to cosign for that region and, if it is the leader, proposes to record the evidence. It reports whether
// the evidence was new.
func (m *Machine) receiveEvidence(s *Statement) (bool, error) {
	r := m.regions[s.Origin]
	if r.evidence != nil {
		return false, nil
	}
	r.evidence = slices.Clone(s.Note)
	return true, m.maybeVote(r) // proposes the evidence instead of a vote
}

// receiveRefusal raises an alarm if another region, s.Region, refuses to cosign this region's checkpoint in flight. It
// reports whether it raised one.
func (m *Machine) receiveRefusal(s *Statement) bool {
	r := m.regions[s.Region]
	if s.Origin != m.cfg.Region || !m.lacksCosignature(r) {
		return false
	}

	// Raise one alarm per checkpoint and region, however often the refusal is resent.
	own := m.own.inFlight
	digest := certificate.BodyDigest(own.Body())
	if s.Refusal.BodyDigest != digest || r.receivedRefusal.digest == digest {
		return false
	}

	r.receivedRefusal = refusedCheckpoint{digest, own.Size, s.Refusal.Code}
	r.receivedRefusalDetail = s.Refusal.Detail
	m.emit(Alarm{AlarmRefused, r.name, fmt.Sprintf("size %d: %s: %s", own.Size, s.Refusal.Code, s.Refusal.Detail)})
	return true
}
