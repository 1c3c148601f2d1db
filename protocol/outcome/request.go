package outcome

// RequestState is the state of an approval request.
type RequestState string

// Approval request states. Rejected and expired are final for a day: the same call ID is denied without creating a
// new request.
const (
	RequestPending  RequestState = "waiting"
	RequestApproved RequestState = "approved" // the approval can still be used
	RequestRejected RequestState = "rejected"
	RequestExpired  RequestState = "expired" // no approver responded in time

	// The region deletes a request in these states, so they appear only in the row of its call.
	RequestWithdrawn RequestState = "withdrawn" // by its agent
	RequestReplaced  RequestState = "replaced"  // by a request with the same ID but different terms
)

// Reasons for which a region rejects a request that no rule denies.
const (
	ReasonApprovalNeeded  = "approval-needed" // the region has recorded the request, now or earlier
	ReasonRequestRejected = "request-rejected"
	ReasonRequestExpired  = "request-expired"
	ReasonRequestsFull    = "request-limit-reached"
)

// Reasons for which a region rejects the approval that a step references.
const (
	ReasonApprovalUnknown = "approval-unknown"
	ReasonApprovalExpired = "approval-expired"
	ReasonApprovalSpent   = "approval-spent"
	ReasonApprovalDiffers = "approval-differs" // it is for another call, or does not satisfy the rules
)

// LacksApproval reports whether a step that was denied for this reason would be accepted with a new approval.
func LacksApproval(reason string) bool {
	switch reason {
	case ReasonApprovalNeeded, ReasonApprovalUnknown, ReasonApprovalExpired, ReasonApprovalSpent, ReasonApprovalDiffers:
		return true
	}
	return false
}
