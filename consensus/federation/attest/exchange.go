package attest

import (
	"slices"

	"github.com/bizra/bizra/fsm"
)

// needsExchange reports whether an exchange with the region is needed: it has not cosigned one of this region's
// checkpoints, has not certified what this region cosigned, lacks evidence, or has not sent a checkpoint that this
// region expects.
func (m *Machine) needsExchange(r *region) bool {
	if r.wants {
		return true
	}
	if r.evidence == nil && r.votedSize() > r.certified.Size {
		return true
	}

	for _, s := range m.own.seals {
		if _, has := s.lines[r.name]; !has {
			return true
		}
	}

	for _, name := range m.names {
		if name != r.name && m.regions[name].recorded && !slices.Contains(r.knowsEvidence, name) {
			return true
		}
	}

	return false
}

func (m *Machine) exchanged(name string, x *Exchange) error {
	r, ok := m.regions[name]
	if good := x != nil && x.Check() == nil && x.Document == m.cfg.Document.Version; !good || !ok || r.self {
		m.counts.Other++
		return nil
	}

	r.knowsSize = x.Certified
	r.knowsEvidence = slices.Clone(x.Evidence)
	r.lacks = false
	left := map[Kind]int{
		KindCheckpoint: fsm.UncertifiedSealsMax, KindCosignature: fsm.LockNotesMax, KindCertificate: 2, KindRefusal: 1,
		KindEvidence: ExchangeMessagesMax,
	}
	for _, data := range x.Messages {
		if s, err := DecodeMessage(data); err == nil {
			if left[s.Kind] == 0 {
				m.counts.Useless++ // an honest node sends no more of this kind
				continue
			}
			left[s.Kind]--
			if s.Kind == KindCheckpoint {
				c, err := bodyOf(s.Payload)
				r.lacks = r.lacks || err == nil && c.Region() == name && c.Size <= r.certified.Size
			}
		}
		if err := m.receive(data); err != nil {
			return err
		}
	}

	return nil
}

// Exchange returns what a region may lack. It is the request of an exchange, and the response once the request was
// passed to [Machine.Step]. An error has the same meaning as there.
func (m *Machine) Exchange(name string) (*Exchange, error) {
	x := &Exchange{
		Version:  exchangeVersion,
		Region:   m.cfg.Region,
		Document: m.cfg.Document.Version,
		Evidence: m.byzantineRegions(),
	}

	r, ok := m.regions[name]
	if !ok || r.self {
		return x, nil
	}

	x.Certified = r.certified.Size
	total := 0
	add := func(data []byte) {
		if len(x.Messages) < ExchangeMessagesMax && total+len(data) <= ExchangeBytesMax {
			x.Messages = append(x.Messages, data)
			total += len(data)
		}
	}

	// The region's leader may have published this certificate and crashed before its own Raft committed it. Without it
	// the region is stuck: nobody cosigns a certified checkpoint again, and it stops sealing when too many seals are
	// uncertified.
	if r.lacks {
		add(m.encode(KindCertificate, r.certificate))
	}
	if m.own.certificate != nil && r.knowsSize < m.own.size {
		add(m.encode(KindCertificate, m.own.certificate))
	}

	for _, s := range m.own.seals {
		if _, has := s.lines[name]; !has {
			add(m.encode(KindCheckpoint, s.note))
		}
	}

	lines, err := m.cosignatures(r)
	if err != nil {
		return nil, err
	}

	for _, line := range lines {
		add(line)
	}

	if r.refusal != nil && r.refused.size > r.certified.Size {
		add(r.refusal)
	}

	for _, origin := range x.Evidence {
		if !slices.Contains(r.knowsEvidence, origin) {
			add(m.encodeEvidence(m.regions[origin]))
		}
	}

	return x, nil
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
	Certified int64  // its entries that the newest known certificate covers
	Waiting   int    // its checkpoints that wait for a vote
	Missing   int    // checkpoints of this region that it has not cosigned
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
		r := m.regions[name]
		if r.self && r.evidence == nil {
			continue
		}

		rs := RegionStatus{
			Region:    name,
			Evidence:  r.evidence != nil,
			Voted:     r.votedSize(),
			Certified: r.certified.Size,
			Waiting:   len(r.notes),
		}

		for _, s := range m.own.seals {
			if _, has := s.lines[name]; !has && !r.self {
				rs.Missing++
			}
		}

		if r.refuses.size > m.own.size {
			rs.Refuses = r.refuses.code + ": " + r.refusesDetail
		}
		if r.refused.size > max(r.certified.Size, r.votedSize()) {
			rs.Refused = r.refused.code
		}
		if r.diverged != nil {
			rs.Diverged = r.diverged.Code + ": " + r.diverged.Detail
		}
		st.Regions = append(st.Regions, rs)
	}

	return st
}
