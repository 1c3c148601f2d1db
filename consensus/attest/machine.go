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
	// NotesMax limits the checkpoints of a region that wait for a vote or are suspicious. See [region.trimNotes].
	NotesMax = 16
	// RetryMillis is the time after which a proposal without result is repeated.
	RetryMillis = 5_000
	// An exchange is opened if gossip has not delivered within offerMillisMin. offerMillisMax is the longest pause
	// between exchanges with a region that does not respond.
	offerMillisMin = 1_000
	offerMillisMax = 8_000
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
	cfg     Config
	digest  [32]byte
	needed  int // cosignatures in a certificate: the quorum less the origin
	now     int64
	leading bool
	own     own
	regions map[string]*region // including this region, for evidence against it
	names   []string           // of all regions, sorted
	counts  Counts
	out     []Output
	failed  error // from signing while a mirror was read

	unsigned bool // a signature was not there when it was needed
}

// Counts counts received messages.
type Counts struct {
	Received int // all
	Invalid  int // invalid under every document and at every time
	Other    int // under another federation document, or of a newer version; ignored
	Useless  int // without effect: known, old, or for another region
}

type own struct {
	agreed      int64 // seals below this number may be signed
	certified   int64 // seals below this number are certified, or covered by a certificate
	size        int64 // entries covered by the latest applied certificate
	certificate []byte
	received    int64     // entries covered by the latest certificate that was received but not yet applied
	seals       []*sealed // signed but not certified, oldest first, at most fsm.UncertifiedSealsMax
	proposed    proposal  // of a certificate
	ledSince    int64     // when this node last became the leader
	needsKeys   bool      // the region gives no votes, see [documents.View.NeedsKeys]
}

// sealed is a checkpoint of this region that is not certified yet.
type sealed struct {
	number     int64
	body       []byte
	size       int64
	timeMillis int64 // log time of its last entry
	note       []byte
	lines      map[string][]byte // cosignatures by region

	refusedBy map[string]bool // regions
}

// proposal is a command that was proposed to Raft.
type proposal struct {
	size     int64 // of the checkpoint; 0: nothing is proposed
	atMillis int64
}

// pending reports whether a proposal for at least this size was made recently.
func (p proposal) pending(size, now int64) bool {
	return p.size >= size && now-p.atMillis < RetryMillis
}

type region struct {
	name string
	self bool

	lock        checkpoint.TreeHead // the next vote must extend it
	frozenUnder int64               // see [attestation.Lock]
	votes       []signed            // applied votes, oldest first
	notes       []signed            // checkpoints that wait for a vote or are suspicious, by size, at most NotesMax
	certificate []byte              // the latest verified one
	certified   checkpoint.Checkpoint
	evidence    []byte // encoded; a region that has it gets no votes
	recorded    bool   // the evidence is applied
	accused     proposal
	voted       proposal
	votedFrom   checkpoint.TreeHead // the lock at which the proof in that proposal begins
	advanced    proposal            // of the lock
	votedUntil  int64               // for the rate limit, see [VoteBatchMax]
	awaitsLocks bool                // the last vote was refused with [attestation.RefusedLocks]
	diverged    *Diverged
	refusal     []byte // latest refusal message of this region about its checkpoints
	refused     refusedCheckpoint
	refusedAt   int64
	lines       map[checkpoint.Checkpoint][]byte // cosignature messages; repeated unchanged
	wants       bool                             // a seal was executed, but its checkpoint did not arrive

	refuses       refusedCheckpoint // checkpoint of this region that it refused last
	refusesDetail string
	conflicting   []byte   // certificate about which an alarm was raised
	knowsSize     int64    // entries covered by this region's latest certificate that it has
	knowsEvidence []string // regions against which it has evidence
	lacks         bool     // it lacks a certificate of its own: it still sends a checkpoint that is covered
	awaited       [awaitedKinds]awaited
}

type signed struct {
	note []byte
	checkpoint.Checkpoint
}

func parse(notes [][]byte) ([]signed, error) {
	var all []signed
	for _, note := range notes {
		c, err := bodyOf(note)
		if err != nil {
			return nil, fmt.Errorf("parse an applied checkpoint: %w", err)
		}
		all = append(all, signed{note, *c})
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
	m.reset()
	if err := m.read(m.load); err != nil {
		return nil, err
	}
	return m, nil
}

func (m *Machine) reset() {
	doc := m.cfg.Document
	m.digest = doc.Digest()
	m.needed = federation.Quorum(len(doc.Regions)) - 1
	m.own.seals = nil
	m.own.proposed = proposal{}
	m.regions = map[string]*region{}
	m.names = nil
	for i := range doc.Regions {
		name := doc.Regions[i].Name
		m.names = append(m.names, name)
		m.regions[name] = &region{name: name, self: name == m.cfg.Region, lines: map[checkpoint.Checkpoint][]byte{}}
	}
}

// load reads the applied votes, evidence and certificates. If another document is active, it first forgets what it
// knew about the regions.
func (m *Machine) load(v *fsm.View) error {
	doc, err := v.Document()
	switch {
	case err == nil && doc.Version != m.cfg.Document.Version:
		m.cfg.Document = doc
		if err := m.cfg.validate(); err != nil {
			return err
		}
		m.reset()
	case err != nil && !errors.Is(err, fsm.ErrNotFound):
		return err
	}

	for _, name := range m.names {
		if err := m.regions[name].load(v); err != nil {
			return err
		}
	}

	if m.own.needsKeys, err = v.Documents().NeedsKeys(); err != nil {
		return err
	}
	return m.loadCertified(v)
}

func (m *Machine) read(f func(v *fsm.View) error) error {
	if err := m.cfg.Views.Own(f); err != nil {
		return fmt.Errorf("read the region's state: %w", err)
	}
	return nil
}

func (r *region) loadLock(v *fsm.View) error {
	lock, err := v.Attestation().Lock(r.name)
	if err != nil {
		return err
	}

	r.lock = lock.Head
	r.frozenUnder = lock.FrozenUnder
	r.votes, err = parse(lock.Votes)
	return err
}

func (r *region) load(v *fsm.View) error {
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
	r.recorded = true
	return err
}

// Step processes an event and returns what the caller must do. An error means that this node's storage or keys failed;
// the machine must not be used after it.
func (m *Machine) Step(nowMillis int64, ev Event) ([]Output, error) {
	if nowMillis < m.now {
		m.clockSetBack(m.now - nowMillis)
	}
	m.now = nowMillis
	m.out = nil

	err := m.step(ev)
	err = errors.Join(err, m.failed)

	out := m.out
	m.out = nil
	return out, err
}

// clockSetBack moves all stored times back with the clock. Otherwise everything would wait until the clock is where it
// was.
func (m *Machine) clockSetBack(millis int64) {
	m.own.proposed.atMillis -= millis
	m.own.ledSince -= millis
	for _, name := range m.names {
		r := m.regions[name]
		r.voted.atMillis -= millis
		r.advanced.atMillis -= millis
		r.votedUntil -= millis
		r.accused.atMillis -= millis
		r.refusedAt -= millis
		for i := range r.awaited {
			r.awaited[i].offerAt -= millis
		}
	}
}

func (m *Machine) step(ev Event) error {
	switch ev := ev.(type) {
	case Tick:
		return m.tick()
	case Leading:
		return m.lead(ev.Leading)
	case Agreed:
		m.own.agreed = max(m.own.agreed, ev.Number+1)
		return m.signSeals()
	case Applied:
		return m.applied(&ev.Result)
	case Executed:
		r, ok := m.regions[ev.Origin]
		if !ok || r.self {
			return nil
		}
		r.diverged = nil
		return m.examine(r)
	case Diverged:
		r, ok := m.regions[ev.Origin]
		if !ok || r.self {
			return nil
		}
		if !slices.Contains(refusals(), ev.Code) {
			ev.Code = certificate.RefusedDiverged
		}
		r.diverged = &ev
		return m.vote(r)
	case Received:
		return m.receive(ev.Data)
	case Exchanged:
		return m.exchanged(ev.Region, ev.Exchange)
	default:
		return fmt.Errorf("attest: unknown event %T", ev)
	}
}

// refusals returns the codes that a [Diverged] may have.
func refusals() []string {
	return []string{
		certificate.RefusedDiverged, certificate.RefusedEntry, certificate.RefusedTime, certificate.RefusedUnproven,
	}
}

func (m *Machine) emit(o Output) { m.out = append(m.out, o) }

func (m *Machine) publish(topic, region string, data []byte) {
	m.emit(Publish{Topic{topic, region}, data})
}

func (m *Machine) encode(kind Kind, payload []byte) []byte {
	return (&Message{Kind: kind, Document: m.cfg.Document.Version, Payload: payload}).Encode()
}

// tick asks again for missing signatures, repeats lost proposals, and asks for exchanges where gossip failed.
func (m *Machine) tick() error {
	if m.unsigned {
		m.unsigned = false
		if err := m.signLate(); err != nil {
			return err
		}
	}

	if !m.leading {
		return nil
	}
	if err := m.certify(); err != nil {
		return err
	}

	for _, name := range m.names {
		r := m.regions[name]
		unrecordedEvidence := r.evidence != nil && !r.recorded
		if len(r.notes) > 0 || unrecordedEvidence {
			// A confirmation by the operators changes the lock without an event.
			if err := m.read(r.loadLock); err != nil {
				return err
			}
			if err := m.vote(r); err != nil {
				return err
			}
		}
		m.offerIfDue(r)
	}

	return nil
}

// lead starts or stops speaking for the region. A new leader finishes its predecessor's work. It repeats the proposals,
// which may or may not be applied; [fsm.Machine] accepts duplicates.
func (m *Machine) lead(leading bool) error {
	if m.leading == leading {
		return nil
	}

	// A new leader sets leading only after signSeals, and then publishes all uncertified checkpoints itself.
	m.leading = false
	m.own.proposed = proposal{}
	for _, name := range m.names {
		r := m.regions[name]
		r.voted = proposal{}
		r.accused = proposal{}
		clear(r.awaited[:])
	}

	if !leading {
		return nil
	}

	// A snapshot may have changed the records without any [Applied].
	if err := m.read(m.load); err != nil {
		return err
	}
	if err := m.signSeals(); err != nil {
		return err
	}

	m.leading = true
	m.own.ledSince = m.now
	for _, s := range m.own.seals {
		m.publish(TopicCheckpoints, "", m.encode(KindCheckpoint, s.note))
	}

	if err := m.certify(); err != nil {
		return err
	}

	for _, name := range m.names {
		if err := m.takeOver(m.regions[name]); err != nil {
			return err
		}
	}

	return nil
}

// takeOver resumes the attestation between a new leader and a region.
func (m *Machine) takeOver(r *region) error {
	if err := m.examine(r); err != nil {
		return err
	}

	// The previous leader may have crashed between a vote and its cosignature.
	lines, err := m.cosignatures(r)
	if err != nil {
		return err
	}
	for _, line := range lines {
		m.publish(TopicVotes, r.name, line)
	}

	m.offerNow(r)
	return nil
}

func (m *Machine) applied(res *attestation.Result) error {
	if res.Kind == attestation.KindLocks {
		return m.appliedLocks()
	}

	r, ok := m.regions[res.Origin]
	if !ok {
		return nil
	}

	switch res.Kind {
	case attestation.KindVote:
		return m.appliedVote(r, res)
	case attestation.KindAdvance:
		return m.appliedAdvance(r)
	case attestation.KindCertificate:
		return m.appliedCertificate(res)
	default:
		return m.appliedEvidence(r, res)
	}
}

// appliedLocks looks for votes that were impossible before the region took over what others are bound to.
func (m *Machine) appliedLocks() error {
	if err := m.read(m.load); err != nil {
		return err
	}
	for _, name := range m.names {
		if err := m.examine(m.regions[name]); err != nil {
			return err
		}
	}
	return nil
}

// appliedEvidence drops the pending checkpoints of a region whose evidence is now recorded, and raises the alarm.
func (m *Machine) appliedEvidence(accused *region, res *attestation.Result) error {
	if !res.Accepted() {
		accused.evidence = nil // our evidence is invalid, which must be a bug
		return nil
	}
	if accused.recorded {
		return nil
	}
	if err := m.read(m.load); err != nil {
		return err
	}

	// load may have replaced all regions.
	accused = m.regions[accused.name]
	if accused == nil || accused.evidence == nil {
		return nil // a newer document has removed the region or given it new keys
	}

	accused.notes = nil
	accused.wants = false
	accused.lines = map[checkpoint.Checkpoint][]byte{}
	m.emit(Alarm{
		AlarmEvidence, accused.name,
		"the region signed two conflicting checkpoints; this region no longer votes for it",
	})
	if m.leading {
		m.publish(TopicEvidence, "", m.encodeEvidence(accused))
	}
	return nil
}

func (m *Machine) encodeEvidence(r *region) []byte {
	return EncodeEvidence(m.cfg.Document.Version, r.name, r.evidence)
}

func (m *Machine) byzantineRegions() []string {
	var names []string
	for _, name := range m.names {
		if m.regions[name].evidence != nil {
			names = append(names, name)
		}
	}
	return names
}

func (m *Machine) receive(data []byte) error {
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
	return true, m.vote(r)
}

// receiveRefusal raises an alarm if a region refuses an uncertified checkpoint of this one. It reports whether it did.
func (m *Machine) receiveRefusal(s *Statement) bool {
	r := m.regions[s.Region]
	if s.Origin != m.cfg.Region {
		return false
	}

	for _, own := range m.own.seals {
		_, cosigned := own.lines[r.name]
		if cosigned || own.refusedBy[r.name] || certificate.BodyDigest(own.body) != s.Refusal.BodyDigest {
			continue
		}
		own.refusedBy[r.name] = true // one alarm each, however often it is repeated
		r.refuses = refusedCheckpoint{s.Refusal.BodyDigest, own.size, s.Refusal.Code}
		r.refusesDetail = s.Refusal.Detail
		m.emit(Alarm{AlarmRefused, r.name, fmt.Sprintf("size %d: %s: %s", own.size, s.Refusal.Code, s.Refusal.Detail)})
		return true
	}

	return false
}
