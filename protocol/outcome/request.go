package outcome

// RequestState says what has become of a call that asked for a person's approval.
type RequestState string

// The states of a request. The last two are final for a day: the same call is denied, and makes no new request.
const (
	RequestPending  RequestState = "waiting"
	RequestApproved RequestState = "approved" // and the approval can still be used
	RequestRejected RequestState = "rejected"
	RequestExpired  RequestState = "expired" // nobody decided in time
)

// The reasons with which a region refuses a request that no rule denies.
const (
	ReasonApprovalNeeded  = "approval-needed" // the region has noted the request, now or earlier
	ReasonRequestRejected = "request-rejected"
	ReasonRequestExpired  = "request-expired"
	ReasonRequestsFull    = "request-limit-reached"
)

// The reasons with which a region refuses the approval that a step names.
const (
	ReasonApprovalUnknown = "approval-unknown"
	ReasonApprovalExpired = "approval-expired"
	ReasonApprovalSpent   = "approval-spent"
	ReasonApprovalDiffers = "approval-differs" // it is for another call, or does not satisfy the rules
)
