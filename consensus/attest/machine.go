package attest

import (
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
	// NotesMax limits the checkpoints of a region that wait for a vote or are suspicious. See [regionState.trimNotes].
	NotesMax = 16
	// RetryMillis is the time after which a proposal without result is repeated.
	RetryMillis = 5_000
	// An exchange is opened if gossip has not delivered within exchangeDelayMillisMin. exchangeDelayMillisMax is the
	// longest pause between exchanges with a region that does not respond.
	exchangeDelayMillisMin = 1_000
	exchangeDelayMillisMax = 8_000
	// A tick may come this much before its time. An exchange must not wait for the next one because of that.
	tickJitterMillis = 100
	// RefuseMillis is the minimum time between two refusals of a region's checkpoints.
	RefuseMillis = 1_000
	// Votes for a region are limited to one per [federation.Document.CheckpointGap], with bursts of VoteBatchMax. The
	// limit protects the other regions' Rafts from one that seals as fast as it can.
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
	cosignaturesNeeded int // cosignatures in a certificate: the quorum less the origin
	now                int64
	leading            bool
	own                ownState
	regions            map[string]*regionState // including this region, for evidence against it
	regionNames        []string                // of all regions, sorted
	counts             Counts
	outputs            []Output
	signErr            error // from signing while a mirror was read

	awaitsSignature bool // a signature was not there when it was needed
}

// Counts counts received messages.
type Counts struct {
	Received int // all
	Invalid  int // invalid under every document and at every time
	Other    int // under another federation document, or of a newer version; ignored
	Useless  int // without effect: known, old, or for another region
}

type ownState struct {
	agreedSeals         int64 // seals below this number may be signed
	certifiedSeals      int64 // seals below this number are certified, or covered by a certificate
	certifiedSize       int64 // entries covered by the latest applied certificate
	certificate         []byte
	receivedSize        int64            // covered by the latest certificate that was received but not yet applied
	uncertified         []*ownCheckpoint // signed but not certified, oldest first, at most fsm.UncertifiedSealsMax
	certificateProposal proposal         // of a certificate
	leaderSince         int64            // when this node last became the leader
	needsKeys           bool             // the region gives no votes, see [documents.View.NeedsKeys]
}

// ownCheckpoint is a checkpoint of this region that is not certified yet.
type ownCheckpoint struct {
	sealNumber   int64
	body         []byte
	size         int64
	timeMillis   int64 // log time of its last entry
	note         []byte
	cosignatures map[string][]byte // cosignatures by region

	refusedBy map[string]bool // regions
}

// proposal is a command that was proposed to Raft.
type proposal struct {
	size     int64 // of the checkpoint; 0: nothing is proposed
	atMillis int64
}

// isPending reports whether a proposal for at least this size was made recently.
func (p proposal) isPending(size, now int64) bool {
	return p.size >= size && now-p.atMillis < RetryMillis
}

type regionState struct {
	name  string
	isOwn bool

	lock              checkpoint.TreeHead // the next vote must extend it
	frozenUnder       int64               // see [attestation.Lock]
	votes             []signedCheckpoint  // applied votes, oldest first
	pendingNotes      []signedCheckpoint  // wait for a vote or are suspicious, by size, at most NotesMax
	certificate       []byte              // the latest verified one
	certified         checkpoint.Checkpoint
	evidence          []byte // encoded; a region that has it gets no votes
	evidenceRecorded  bool   // the evidence is applied
	evidenceProposal  proposal
	voteProposal      proposal
	voteProofFrom     checkpoint.TreeHead // the lock at which the proof in that proposal begins
	advanceProposal   proposal            // of the lock
	votesChargedUntil int64               // for the rate limit, see [VoteBatchMax]
	awaitsHandover    bool                // the last vote was refused with [attestation.RefusedLocks]
	divergence        *Diverged
	refusalMessage    []byte // latest refusal message of this region about its checkpoints
	sentRefusal       refusedCheckpoint
	refusalSentAt     int64
	cosignatures      map[checkpoint.Checkpoint][]byte // cosignature messages; repeated unchanged
	awaitsCheckpoint  bool                             // a seal was executed, but its checkpoint did not arrive

	receivedRefusal       refusedCheckpoint // checkpoint of this region that it refused last
	receivedRefusalDetail string
	alarmedCertificate    []byte   // certificate about which an alarm was raised
	ackedCertifiedSize    int64    // entries covered by this region's latest certificate that it has
	ackedEvidence         []string // regions against which it has evidence
	lacksOwnCertificate   bool     // it lacks a certificate of its own: it still sends a checkpoint that is covered
	awaited               [awaitedKinds]awaitedMessage
}

type signedCheckpoint struct {
	note []byte
	checkpoint.Checkpoint
}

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

type refusedCheckpoint struct {
	digest [32]byte
	size   int64
	code   string
}

// New returns the machine of a voter. It reads the applied state.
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
	return m, nil
}

func (m *Machine) resetRegions() {
	doc := m.cfg.Document
	m.documentDigest = doc.Digest()
	m.cosignaturesNeeded = federation.Quorum(len(doc.Regions)) - 1
	m.own.uncertified = nil
	m.own.certificateProposal = proposal{}
	m.regions = map[string]*regionState{}
	m.regionNames = nil
	for i := range doc.Regions {
		name := doc.Regions[i].Name
		m.regionNames = append(m.regionNames, name)
		m.regions[name] = &regionState{
			name:         name,
			isOwn:        name == m.cfg.Region,
			cosignatures: map[checkpoint.Checkpoint][]byte{},
		}
	}
}

// loadAppliedState reads the applied votes, evidence and certificates. If another document is active, it first forgets
// what it knew about the regions.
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

	if m.own.needsKeys, err = v.Documents().NeedsKeys(); err != nil {
		return err
	}
	return m.loadCertified(v)
}

func (m *Machine) readOwnState(f func(v *fsm.View) error) error {
	if err := m.cfg.Views.Own(f); err != nil {
		return fmt.Errorf("read the region's state: %w", err)
	}
	return nil
}

func (r *regionState) loadLock(v *fsm.View) error {
	lock, err := v.Attestation().Lock(r.name)
	if err != nil {
		return err
	}

	r.lock = lock.Head
	r.frozenUnder = lock.FrozenUnder
	r.votes, err = parseNotes(lock.Votes)
	return err
}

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
	err = errors.Join(err, m.signErr)

	out := m.outputs
	m.outputs = nil
	return out, err
}

// shiftTimersBack moves all stored times back with the clock. Otherwise everything would wait until the clock is where
// it was.
func (m *Machine) shiftTimersBack(millis int64) {
	m.own.certificateProposal.atMillis -= millis
	m.own.leaderSince -= millis
	for _, name := range m.regionNames {
		r := m.regions[name]
		r.voteProposal.atMillis -= millis
		r.advanceProposal.atMillis -= millis
		r.votesChargedUntil -= millis
		r.evidenceProposal.atMillis -= millis
		r.refusalSentAt -= millis
		for i := range r.awaited {
			r.awaited[i].exchangeAt -= millis
		}
	}
}

func (m *Machine) handleEvent(ev Event) error {
	switch ev := ev.(type) {
	case Tick:
		return m.handleTick()
	case Leading:
		return m.handleLeadershipChange(ev.Leading)
	case Agreed:
		m.own.agreedSeals = max(m.own.agreedSeals, ev.Number+1)
		return m.signAgreedSeals()
	case Applied:
		return m.handleApplied(&ev.Result)
	case Executed:
		r, ok := m.regions[ev.Origin]
		if !ok || r.isOwn {
			return nil
		}
		r.divergence = nil
		return m.findEvidenceOrVote(r)
	case Diverged:
		r, ok := m.regions[ev.Origin]
		if !ok || r.isOwn {
			return nil
		}
		if !slices.Contains(divergenceCodes(), ev.Code) {
			ev.Code = certificate.RefusedDiverged
		}
		r.divergence = &ev
		return m.maybeVote(r)
	case Received:
		return m.receiveMessage(ev.Data)
	case Exchanged:
		return m.handleExchange(ev.Region, ev.Exchange)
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

func (m *Machine) emit(o Output) { m.outputs = append(m.outputs, o) }

func (m *Machine) publish(topic, region string, data []byte) {
	m.emit(Publish{Topic{topic, region}, data})
}

func (m *Machine) encodeMessage(kind Kind, payload []byte) []byte {
	return (&Message{Kind: kind, Document: m.cfg.Document.Version, Payload: payload}).Encode()
}

// handleTick asks again for missing signatures, repeats lost proposals, and asks for exchanges where gossip failed.
func (m *Machine) handleTick() error {
	if m.awaitsSignature {
		m.awaitsSignature = false
		if err := m.retrySigning(); err != nil {
			return err
		}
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
		if len(r.pendingNotes) > 0 || unrecordedEvidence {
			// A confirmation by the operators changes the lock without an event.
			if err := m.readOwnState(r.loadLock); err != nil {
				return err
			}
			if err := m.maybeVote(r); err != nil {
				return err
			}
		}
		m.requestExchangeIfDue(r)
	}

	return nil
}

// handleLeadershipChange starts or stops speaking for the region. A new leader finishes its predecessor's work. It
// repeats the proposals, which may or may not be applied; [fsm.Machine] accepts duplicates.
func (m *Machine) handleLeadershipChange(leading bool) error {
	if m.leading == leading {
		return nil
	}

	// A new leader sets leading only after signAgreedSeals, and then publishes all uncertified checkpoints itself.
	m.leading = false
	m.own.certificateProposal = proposal{}
	for _, name := range m.regionNames {
		r := m.regions[name]
		r.voteProposal = proposal{}
		r.evidenceProposal = proposal{}
		clear(r.awaited[:])
	}

	if !leading {
		return nil
	}

	// A snapshot may have changed the records without any [Applied].
	if err := m.readOwnState(m.loadAppliedState); err != nil {
		return err
	}
	if err := m.signAgreedSeals(); err != nil {
		return err
	}

	m.leading = true
	m.own.leaderSince = m.now
	for _, s := range m.own.uncertified {
		m.publish(TopicCheckpoints, "", m.encodeMessage(KindCheckpoint, s.note))
	}

	if err := m.maybeCertify(); err != nil {
		return err
	}

	for _, name := range m.regionNames {
		if err := m.resumeAttestation(m.regions[name]); err != nil {
			return err
		}
	}

	return nil
}

// resumeAttestation resumes the attestation between a new leader and a region.
func (m *Machine) resumeAttestation(r *regionState) error {
	if err := m.findEvidenceOrVote(r); err != nil {
		return err
	}

	// The previous leader may have crashed between a vote and its cosignature.
	messages, err := m.cosignUncertifiedVotes(r)
	if err != nil {
		return err
	}
	for _, message := range messages {
		m.publish(TopicVotes, r.name, message)
	}

	m.requestExchangeNow(r)
	return nil
}

func (m *Machine) handleApplied(res *attestation.Result) error {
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

// handleAppliedLocks looks for votes that were impossible before the region took over what others are bound to.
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

// handleAppliedEvidence drops the pending checkpoints of a region whose evidence is now recorded, and raises the alarm.
func (m *Machine) handleAppliedEvidence(accused *regionState, res *attestation.Result) error {
	if !res.Accepted() {
		accused.evidence = nil // our evidence is invalid, which must be a bug
		return nil
	}
	if accused.evidenceRecorded {
		return nil
	}
	if err := m.readOwnState(m.loadAppliedState); err != nil {
		return err
	}

	// load may have replaced all regions.
	accused = m.regions[accused.name]
	if accused == nil || accused.evidence == nil {
		return nil // a newer document has removed the region or given it new keys
	}

	accused.pendingNotes = nil
	accused.awaitsCheckpoint = false
	accused.cosignatures = map[checkpoint.Checkpoint][]byte{}
	m.emit(Alarm{
		AlarmEvidence, accused.name,
		"the region signed two conflicting checkpoints; this region no longer votes for it",
	})
	if m.leading {
		m.publish(TopicEvidence, "", m.encodeEvidence(accused))
	}
	return nil
}

func (m *Machine) encodeEvidence(r *regionState) []byte {
	return EncodeEvidence(m.cfg.Document.Version, r.name, r.evidence)
}

func (m *Machine) regionsWithEvidence() []string {
	var names []string
	for _, name := range m.regionNames {
		if m.regions[name].evidence != nil {
			names = append(names, name)
		}
	}
	return names
}

func (m *Machine) receiveMessage(data []byte) error {
	m.counts.Received++
	s, err := m.cfg.Open(data, m.cfg.Document)
	switch {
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

// receiveEvidence stops votes for a region at once, and proposes to record the evidence.
func (m *Machine) receiveEvidence(s *Statement) (bool, error) {
	r := m.regions[s.Origin]
	if r.evidence != nil {
		return false, nil
	}
	r.evidence = slices.Clone(s.Note)
	return true, m.maybeVote(r)
}

// receiveRefusal raises an alarm if a region refuses an uncertified checkpoint of this one. It reports whether it did.
func (m *Machine) receiveRefusal(s *Statement) bool {
	r := m.regions[s.Region]
	if s.Origin != m.cfg.Region {
		return false
	}

	for _, own := range m.own.uncertified {
		_, cosigned := own.cosignatures[r.name]
		if cosigned || own.refusedBy[r.name] || certificate.BodyDigest(own.body) != s.Refusal.BodyDigest {
			continue
		}
		own.refusedBy[r.name] = true // one alarm each, however often it is repeated
		r.receivedRefusal = refusedCheckpoint{s.Refusal.BodyDigest, own.size, s.Refusal.Code}
		r.receivedRefusalDetail = s.Refusal.Detail
		m.emit(Alarm{AlarmRefused, r.name, fmt.Sprintf("size %d: %s: %s", own.size, s.Refusal.Code, s.Refusal.Detail)})
		return true
	}

	return false
}
