package attest

import (
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
)

// The kinds of message that can be missing between this region and another.
const (
	awaitedCosignature = iota // its cosignature of a checkpoint of this region
	awaitedCheckpoint         // its checkpoint of a seal that the mirror has executed
	awaitedCertificate        // its certificate of a checkpoint that this region has cosigned
	awaitedEvidence           // its confirmation that it has this region's evidence
	awaitedKinds
)

// awaited is the oldest missing message of one kind. Each kind has its own schedule, so that steady traffic of one kind
// neither postpones nor hastens the exchange that recovers another.
type awaited struct {
	id      int64 // changes when the message arrives; 0: nothing is missing
	offerAt int64 // time of the next exchange
	pause   int64 // between exchanges
}

// missingMessages returns [awaited.id] for each kind.
func (m *Machine) missingMessages(r *region) (ids [awaitedKinds]int64) {
	if r.self {
		return ids
	}

	for _, s := range m.own.seals {
		if _, has := s.lines[r.name]; !has {
			ids[awaitedCosignature] = s.size
			break
		}
	}

	if r.wants {
		ids[awaitedCheckpoint] = max(r.votedSize(), r.certified.Size) + 1
	}
	if r.evidence == nil && r.votedSize() > r.certified.Size {
		// Only a certificate of the awaited vote counts, because anybody can replay older ones.
		ids[awaitedCertificate] = r.awaited[awaitedCertificate].id
		if ids[awaitedCertificate] <= r.certified.Size {
			ids[awaitedCertificate] = r.votedSize()
		}
	}

	for _, name := range m.names {
		if name != r.name && m.regions[name].recorded && !slices.Contains(r.knowsEvidence, name) {
			ids[awaitedEvidence]++
		}
	}

	return ids
}

// updateAwaited starts the schedule of each message that was not missing at the last call.
func (m *Machine) updateAwaited(r *region) {
	for kind, id := range m.missingMessages(r) {
		if id != r.awaited[kind].id {
			r.awaited[kind] = awaited{id: id, offerAt: m.now + offerMillisMin}
		}
	}
}

// offerIfDue asks for an exchange with a region if gossip has had time to deliver a message that is still missing.
func (m *Machine) offerIfDue(r *region) {
	m.updateAwaited(r)

	isDue := func(a awaited) bool { return a.id != 0 && a.offerAt <= m.now+tickJitterMillis }
	if !slices.ContainsFunc(r.awaited[:], isDue) {
		return
	}

	for kind := range r.awaited {
		if a := &r.awaited[kind]; isDue(*a) {
			a.pause = min(max(2*a.pause, offerMillisMin), offerMillisMax)
			a.offerAt = m.now + a.pause
		}
	}
	m.emit(Offer{r.name})
}

// offerNow asks a region at once for what it has sent to the previous leader. It does not repeat that by itself, so
// waiting for gossip would be in vain.
func (m *Machine) offerNow(r *region) {
	for kind, id := range m.missingMessages(r) {
		r.awaited[kind] = awaited{id: id, offerAt: m.now}
	}
	m.offerIfDue(r)
}

// exchanged notes what a region knows, and processes the messages of its exchange, up to a limit for each kind.
func (m *Machine) exchanged(name string, x *Exchange) error {
	other, ok := m.regions[name]
	usable := x != nil && x.Check() == nil && x.Document == m.cfg.Document.Version
	if !usable || !ok || other.self {
		m.counts.Other++
		return nil
	}

	other.knowsSize = x.Certified
	other.knowsEvidence = slices.Clone(x.Evidence)
	other.lacks = false

	left := map[Kind]int{
		KindCheckpoint:  fsm.UncertifiedSealsMax,
		KindCosignature: attestation.LockVotesMax,
		KindCertificate: 2,
		KindRefusal:     1,
		KindEvidence:    ExchangeMessagesMax,
	}
	for _, data := range x.Messages {
		if s, err := DecodeMessage(data); err == nil {
			if left[s.Kind] == 0 {
				m.counts.Useless++ // an honest node sends no more of this kind
				continue
			}
			left[s.Kind]--
			if s.Kind == KindCheckpoint && other.isCertified(s.Payload) {
				other.lacks = true
			}
		}
		if err := m.receive(data); err != nil {
			return err
		}
	}

	return nil
}

// isCertified reports whether a note is a checkpoint of the region that its latest known certificate covers.
func (r *region) isCertified(note []byte) bool {
	c, err := bodyOf(note)
	return err == nil && c.Region() == r.name && c.Size <= r.certified.Size
}

// Exchange returns what a region may lack. It is the request of an exchange, and the response once the request was
// passed to [Machine.Step]. An error has the same meaning as there.
func (m *Machine) Exchange(name string) (*Exchange, error) {
	exchange := &Exchange{
		Version:  exchangeVersion,
		Region:   m.cfg.Region,
		Document: m.cfg.Document.Version,
		Evidence: m.byzantineRegions(),
	}

	other, ok := m.regions[name]
	if !ok || other.self {
		return exchange, nil
	}

	exchange.Certified = other.certified.Size
	total := 0
	add := func(data []byte) {
		if len(exchange.Messages) < ExchangeMessagesMax && total+len(data) <= ExchangeBytesMax {
			exchange.Messages = append(exchange.Messages, data)
			total += len(data)
		}
	}

	// The region's leader may have published this certificate and crashed before its own Raft committed it. Without it
	// the region is stuck: nobody cosigns a certified checkpoint again, and it stops sealing when too many seals are
	// uncertified.
	if other.lacks {
		add(m.encode(KindCertificate, other.certificate))
	}
	if m.own.certificate != nil && other.knowsSize < m.own.size {
		add(m.encode(KindCertificate, m.own.certificate))
	}

	for _, s := range m.own.seals {
		if _, has := s.lines[name]; !has {
			add(m.encode(KindCheckpoint, s.note))
		}
	}

	lines, err := m.cosignatures(other)
	if err != nil {
		return nil, err
	}

	for _, line := range lines {
		add(line)
	}

	if other.refusal != nil && other.refused.size > other.certified.Size {
		add(other.refusal)
	}

	for _, origin := range exchange.Evidence {
		if !slices.Contains(other.knowsEvidence, origin) {
			add(m.encodeEvidence(m.regions[origin]))
		}
	}

	return exchange, nil
}

// cosignatures returns those of the region's checkpoints that no known certificate covers.
func (m *Machine) cosignatures(r *region) ([][]byte, error) {
	if r.evidence != nil {
		return nil, nil
	}

	var lines [][]byte
	for _, n := range r.votes {
		if n.Size <= r.certified.Size || !m.currentDocument(&n.Checkpoint) {
			continue
		}
		line, err := m.cosign(r, n.Checkpoint)
		if err != nil {
			return nil, err
		}
		if line != nil {
			lines = append(lines, line)
		}
	}

	return lines, nil
}

// MachineStatus describes the machine for people and metrics.
type MachineStatus struct {
	Leading    bool
	Certified  int64 // seals of this region that are certified or covered by a later certificate
	Size       int64 // certified entries of this region
	Waiting    int   // checkpoints of this region that are signed but not certified
	Regions    []RegionStatus
	Counts     Counts
	NeededEach int    // cosignatures in a certificate
	Unsigned   string // why this node cannot sign for its region, or ""; set by the driver
}

// RegionStatus describes another region.
type RegionStatus struct {
	Region    string
	Evidence  bool   // it provably lied
	Voted     int64  // its entries that this region voted for
	Certified int64  // its entries that the latest known certificate covers
	Waiting   int    // its checkpoints that wait for a vote
	Missing   int    // checkpoints of this region that it has not cosigned
	Delays    bool   // the oldest checkpoint of this region that waits is one of them
	Refuses   string // why it refused a checkpoint of this region, or ""
	Refused   string // why this region refused one of its checkpoints, or ""
	Diverged  string // why its ledger could not be re-executed, or ""
}

// Status returns the current status. Regions contains this region only if there is evidence against it.
func (m *Machine) Status() MachineStatus {
	st := MachineStatus{
		Leading:    m.leading,
		Certified:  m.own.certified,
		Size:       m.own.size,
		Waiting:    len(m.own.seals),
		Counts:     m.counts,
		NeededEach: m.needed,
	}

	for _, name := range m.names {
		other := m.regions[name]
		if other.self && other.evidence == nil {
			continue
		}

		rs := RegionStatus{
			Region:    name,
			Evidence:  other.evidence != nil,
			Voted:     other.votedSize(),
			Certified: other.certified.Size,
			Waiting:   len(other.notes),
		}

		for i, s := range m.own.seals {
			if _, has := s.lines[name]; !has && !other.self {
				rs.Missing++
				rs.Delays = rs.Delays || i == 0
			}
		}

		if other.refuses.size > m.own.size {
			rs.Refuses = other.refuses.code + ": " + other.refusesDetail
		}
		if other.refused.size > max(other.certified.Size, other.votedSize()) {
			rs.Refused = other.refused.code
		}
		if other.diverged != nil {
			rs.Diverged = other.diverged.Code + ": " + other.diverged.Detail
		}
		st.Regions = append(st.Regions, rs)
	}

	return st
}
