package attest

// MachineStatus describes a [Machine] for status reports and metrics.
type MachineStatus struct {
	Leading            bool
	Certified          int64 // checkpoints of this region that are certified or covered by a later certificate
	Size               int64 // certified entries of this region
	Waiting            int   // checkpoints of this region that wait for a certificate
	Regions            []RegionStatus
	Counts             Counts
	CosignaturesNeeded int    // cosignatures that a certificate needs
	Unsigned           string // why this node cannot sign for its region, or ""; set by the driver
}

// RegionStatus describes another region.
type RegionStatus struct {
	Region    string
	Evidence  bool   // it provably equivocated
	Voted     int64  // number of its entries that this region has voted for
	Certified int64  // number of its entries that the latest known certificate covers
	Cosigned  int64  // number of this region's entries that its latest received cosignature covers
	Waiting   int    // its checkpoints that wait for a vote
	Missing   int    // [MachineStatus.Waiting] if it has not cosigned the latest of those checkpoints, or 0
	Refuses   string // why it refused a checkpoint of this region, or ""
	Refused   string // why this region refused one of its checkpoints, or ""
	Diverged  string // why its ledger could not be replayed, or ""
}

// Status returns the progress of attestation, for this region and for each other one. Regions contains this region only
// if there is evidence that it has equivocated.
func (m *Machine) Status() MachineStatus {
	st := MachineStatus{
		Leading:            m.leading,
		Certified:          m.own.certifiedCheckpoints,
		Size:               m.own.certifiedSize,
		Counts:             m.counts,
		CosignaturesNeeded: m.cosignaturesNeeded,
	}
	if m.own.inFlight != nil {
		st.Waiting = int(m.own.inFlight.number + 1 - m.own.certifiedCheckpoints)
	}

	for _, name := range m.regionNames {
		other := m.regions[name]
		if other.isOwn && other.evidence == nil {
			continue
		}

		rs := RegionStatus{
			Region:    name,
			Evidence:  other.evidence != nil,
			Voted:     other.lastVotedSize(),
			Certified: other.certified.Size,
			Waiting:   len(other.pendingCheckpoints),
		}

		if other.receivedCosignature != nil {
			rs.Cosigned = other.receivedCosignature.Checkpoint.Size
		}
		if m.lacksCosignature(other) {
			rs.Missing = st.Waiting
		}

		// A refusal to cosign, by either region, is reported only until a later certificate or vote supersedes it.
		if other.receivedRefusal.size > m.own.certifiedSize {
			rs.Refuses = other.receivedRefusal.code + ": " + other.receivedRefusalDetail
		}
		if other.sentRefusal.size > max(other.certified.Size, other.lastVotedSize()) {
			rs.Refused = other.sentRefusal.code
		}
		if other.divergence != nil {
			rs.Diverged = other.divergence.Code + ": " + other.divergence.Detail
		}
		st.Regions = append(st.Regions, rs)
	}

	return st
}
