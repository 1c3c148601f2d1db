package status

import (
	"encoding/hex"
	"maps"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// addRecoveryStatus adds what remains to be done after a recovery, of this region and of others.
func (rp *Reporter) addRecoveryStatus(status *wire.Status) error {
	for _, next := range rp.Requests.Pending() {
		status.Readmissions = append(status.Readmissions, next.Readmitted().Name)
	}
	status.Readmissions = slices.Compact(status.Readmissions)

	return rp.readIfOpen(func(v *fsm.View) error {
		state, err := v.Documents().Recovery()
		if err != nil || (!state.OperatorsOnly && !state.NeedsReadmission) {
			return err
		}

		status.Recovery = &wire.RecoveryStatus{
			Generation:       state.Began.ID(),
			OperatorsOnly:    state.OperatorsOnly,
			NeedsReadmission: state.NeedsReadmission,
		}
		if state.NeedsReadmission && rp.Requester != nil {
			rp.addReadmissionRequest(status.Recovery)
		}
		return nil
	})
}

// addReadmissionRequest adds how far this voter's readmission request has come.
func (rp *Reporter) addReadmissionRequest(recovery *wire.RecoveryStatus) {
	recovery.RequestExpires = outcome.Time(rp.Requester.Request.Signed.AtMillis + federation.CosignedMillisMax)

	results := rp.Requester.Results()
	for _, region := range slices.Sorted(maps.Keys(results)) {
		delivery := wire.RequestDelivery{Region: region}
		if err := results[region]; err != nil {
			delivery.Error = err.Error()
		}
		recovery.Deliveries = append(recovery.Deliveries, delivery)
	}
}

// addRequestedDocuments adds the documents that recovered regions request to the proposals. One that an operator has
// approved is there already.
func (rp *Reporter) addRequestedDocuments(st *wire.FederationStatus, active *federation.Document) {
	for _, next := range rp.Requests.Pending() {
		if next.Previous != active.Digest() {
			continue // the node is adopting another document just now
		}

		sum := next.Digest()
		digest := hex.EncodeToString(sum[:])
		at := slices.IndexFunc(st.Proposals, func(p wire.Proposal) bool { return p.Digest == digest })
		if at < 0 {
			at = len(st.Proposals)
			st.Proposals = append(st.Proposals, wire.Proposal{
				Version:  next.Version,
				Digest:   digest,
				Needed:   federation.DecisionQuorum(len(active.Regions)),
				Approved: []string{},
				Waits:    active.RegionNames(),
			})
		}
		st.Proposals[at].RequestedBy = next.Readmitted().Name
	}
}
