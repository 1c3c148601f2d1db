package pci

import (
	"errors"
	"fmt"
	"strconv"
)

// Code is the outcome of a proof: [Success], or the gate that refused it. The numbers and names never change.
type Code uint16

// The codes; docs/reference/envelope.md lists them with their HTTP status.
const (
	Success                  Code = 0
	RejectSchema             Code = 1
	RejectSignature          Code = 2
	RejectNonceReplay        Code = 3
	RejectTimestampStale     Code = 4
	RejectTimestampFuture    Code = 5
	RejectIhsanBelowMin      Code = 6
	RejectSNRBelowMin        Code = 7
	RejectBudgetExceeded     Code = 8
	RejectPolicyMismatch     Code = 9
	RejectStateMismatch      Code = 10
	RejectRoleViolation      Code = 11
	RejectQuorumFailed       Code = 12
	RejectFateViolation      Code = 13
	RejectInvariantFailed    Code = 14
	RejectRateLimited        Code = 15
	RejectInternalError      Code = 99
	RejectADLGiniExceeded    Code = 100
	RejectADLConservation    Code = 101
	RejectADLNegativeHolding Code = 102
	RejectADLInvalidTx       Code = 103
	RejectADLDustAmount      Code = 104
)

// described has every code in ascending order, with its name on the wire and a sentence for people.
//
//nolint:gochecknoglobals // constant
var described = []struct {
	code           Code
	name, sentence string
}{
	{Success, "SUCCESS", "The proof was accepted."},
	{
		RejectSchema, "REJECT_SCHEMA",
		"The document does not have the form of a proof; correct the field that the detail names and sign it again.",
	},
	{
		RejectSignature, "REJECT_SIGNATURE",
		"The signature is missing or does not match the document and its public key; sign the document as it is sent, with the key it names.",
	},
	{
		RejectNonceReplay, "REJECT_NONCE_REPLAY",
		"Another proof has used this nonce already; sign again with a fresh random one.",
	},
	{
		RejectTimestampStale, "REJECT_TIMESTAMP_STALE",
		"The timestamp is too far in the past; compare the sender's clock with the region's, set the one that is wrong, and sign again.",
	},
	{
		RejectTimestampFuture, "REJECT_TIMESTAMP_FUTURE",
		"The timestamp is too far in the future; compare the sender's clock with the region's, set the one that is wrong, and sign again.",
	},
	{
		RejectIhsanBelowMin, "REJECT_IHSAN_BELOW_MIN",
		"The claimed ihsan_score is below the constitution's minimum; improve the work before submitting it.",
	},
	{
		RejectSNRBelowMin, "REJECT_SNR_BELOW_MIN",
		"The claimed snr_score is below the constitution's minimum; improve the work before submitting it.",
	},
	{
		RejectBudgetExceeded, "REJECT_BUDGET_EXCEEDED",
		"The session's budget does not allow this step; continue in a new session.",
	},
	{
		RejectPolicyMismatch, "REJECT_POLICY_MISMATCH",
		"The proof was made under another policy; fetch the region's current policy digest and sign again.",
	},
	{
		RejectStateMismatch, "REJECT_STATE_MISMATCH",
		"The session has moved on or does not allow this step; fetch its head and build on that.",
	},
	{
		RejectRoleViolation, "REJECT_ROLE_VIOLATION",
		"This agent is not known here, was revoked, or may not do this; ask an operator of the region.",
	},
	{
		RejectQuorumFailed, "REJECT_QUORUM_FAILED",
		"This needs the agreement of a quorum of regions and does not have it; the detail says what is missing.",
	},
	{
		RejectFateViolation, "REJECT_FATE_VIOLATION",
		"The operation scores too low in fidelity, accountability, transparency or ethics, " +
			"or a rule of the constitution denies it; the detail says which.",
	},
	{
		RejectInvariantFailed, "REJECT_INVARIANT_FAILED",
		"The step would break an invariant of the state; the detail says which.",
	},
	{
		RejectRateLimited, "REJECT_RATE_LIMITED",
		"This agent has had too many refusals this minute; wait a minute and correct what was refused.",
	},
	{
		RejectInternalError, "REJECT_INTERNAL_ERROR",
		"The node had an internal error; send the same proof again, and tell an operator if that does not help.",
	},
	{
		RejectADLGiniExceeded, "REJECT_ADL_GINI_EXCEEDED",
		"The transaction would concentrate the market above its limit; buy less or let others hold more first.",
	},
	{
		RejectADLConservation, "REJECT_ADL_CONSERVATION",
		"The transaction would create or destroy credits; this is a fault of the node, tell an operator.",
	},
	{
		RejectADLNegativeHolding, "REJECT_ADL_NEGATIVE_HOLDING",
		"The payer does not have enough credits; pay less or get credits first.",
	},
	{RejectADLInvalidTx, "REJECT_ADL_INVALID_TX", "The market does not allow this transaction; the detail says why."},
	{RejectADLDustAmount, "REJECT_ADL_DUST_AMOUNT", "The amount is too small; declare or pay more."},
}

// Codes lists every code in ascending order.
func Codes() []Code {
	codes := make([]Code, len(described))
	for i := range described {
		codes[i] = described[i].code
	}
	return codes
}

// String returns the name on the wire, such as REJECT_SCHEMA. For an unknown code, it returns CODE_ and the number.
func (c Code) String() string {
	for i := range described {
		if described[i].code == c {
			return described[i].name
		}
	}
	return "CODE_" + strconv.Itoa(int(c))
}

// Explain says what happened and what to do.
func (c Code) Explain() string {
	for i := range described {
		if described[i].code == c {
			return described[i].sentence
		}
	}
	return "The outcome has a code that this version does not know; update it."
}

// HTTPStatus returns the HTTP status of the response to a single proof with this outcome.
func (c Code) HTTPStatus() int {
	// Use numbers, because importing net/http would make every program with this library larger.
	switch c {
	case Success:
		return 200
	case RejectSchema, RejectSignature, RejectTimestampStale, RejectTimestampFuture:
		return 400
	case RejectRoleViolation:
		return 403
	case RejectStateMismatch, RejectNonceReplay:
		return 409
	case RejectRateLimited:
		return 429
	case RejectInternalError:
		return 500
	}
	return 422
}

// Reject is the refusal of an envelope or of a JSON text.
type Reject struct {
	Code   Code
	Detail string // which field or limit, and what would pass
}

// Rejectf returns a refusal with a formatted detail.
func Rejectf(code Code, format string, args ...any) *Reject {
	return &Reject{Code: code, Detail: fmt.Sprintf(format, args...)}
}

// Error returns the code's name and the detail.
func (r *Reject) Error() string {
	if r.Detail == "" {
		return r.Code.String()
	}
	return r.Code.String() + ": " + r.Detail
}

// CodeOf returns Success for nil, the code of a [*Reject] in the error's chain, or else RejectInternalError.
func CodeOf(err error) Code {
	if err == nil {
		return Success
	}
	if r, ok := errors.AsType[*Reject](err); ok {
		return r.Code
	}
	return RejectInternalError
}

// quote quotes at most 48 bytes of a text, so that a sender cannot fill receipts and logs.
func quote(s string) string {
	const shownBytesMax = 48
	if len(s) > shownBytesMax {
		return strconv.QuoteToASCII(s[:shownBytesMax]) + "…"
	}
	return strconv.QuoteToASCII(s)
}
