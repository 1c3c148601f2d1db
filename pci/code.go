package pci

import (
	"errors"
	"fmt"
	"strconv"
)

// Code is the outcome of a proof: [Success], or the gate that rejected it. Code numbers and names never change.
type Code uint16

// Outcome codes. docs/spec/envelope.md lists them with their HTTP status codes.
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

// codeTable lists every code in ascending order, with its wire name and a human-readable explanation.
//
//nolint:gochecknoglobals // constant
var codeTable = []struct {
	code           Code
	name, sentence string
}{
	{Success, "SUCCESS", "The proof was accepted."},
	{
		RejectSchema, "REJECT_SCHEMA",
		"The proof is malformed. Correct the invalid field and sign it again.",
	},
	{
		RejectSignature, "REJECT_SIGNATURE",
		"The signature is missing or does not match the proof and its public key. " +
			"Sign the proof exactly as it is sent, using the key in sender.public_key.",
	},
	{
		RejectNonceReplay, "REJECT_NONCE_REPLAY",
		"This nonce has already been used. Sign again with a new random nonce.",
	},
	{
		RejectTimestampStale, "REJECT_TIMESTAMP_STALE",
		"The timestamp is too far in the past. Compare the sender's and the region's clocks, " +
			"correct the one that is wrong, and sign again.",
	},
	{
		RejectTimestampFuture, "REJECT_TIMESTAMP_FUTURE",
		"The timestamp is too far in the future. Compare the sender's and the region's clocks, " +
			"correct the one that is wrong, and sign again.",
	},
	{
		RejectIhsanBelowMin, "REJECT_IHSAN_BELOW_MIN",
		"The claimed ihsan_score is below the constitution's minimum. Improve the work before submitting it.",
	},
	{
		RejectSNRBelowMin, "REJECT_SNR_BELOW_MIN",
		"The claimed snr_score is below the constitution's minimum. Improve the work before submitting it.",
	},
	{
		RejectBudgetExceeded, "REJECT_BUDGET_EXCEEDED",
		"The session's budget does not allow this step. Continue in a new session.",
	},
	{
		RejectPolicyMismatch, "REJECT_POLICY_MISMATCH",
		"The proof was signed under a different policy. Fetch the region's current policy hash and sign again.",
	},
	{
		RejectStateMismatch, "REJECT_STATE_MISMATCH",
		"The session has advanced or does not allow this step. Fetch its current head and build on that.",
	},
	{
		RejectRoleViolation, "REJECT_ROLE_VIOLATION",
		"This agent is unknown, has been revoked, or is not authorized to do this. Contact an operator of the region.",
	},
	{
		RejectQuorumFailed, "REJECT_QUORUM_FAILED",
		"This action requires agreement from a quorum of regions, which was not reached. " +
			"See the detail for what is missing.",
	},
	{
		RejectFateViolation, "REJECT_FATE_VIOLATION",
		"The operation scored too low on fidelity, accountability, transparency or ethics, " +
			"or a rule in the constitution denies it. See the detail for the cause.",
	},
	{
		RejectInvariantFailed, "REJECT_INVARIANT_FAILED",
		"The step would violate a state invariant. See the detail for the cause.",
	},
	{
		RejectRateLimited, "REJECT_RATE_LIMITED",
		"This agent has had too many proofs rejected in the current minute. Fix the cause and try again in a minute.",
	},
	{
		RejectInternalError, "REJECT_INTERNAL_ERROR",
		"The node encountered an internal error. Resend the same proof, and contact an operator if the error persists.",
	},
	{
		RejectADLGiniExceeded, "REJECT_ADL_GINI_EXCEEDED",
		"The purchase would take the seller below the market's floor. Buy fewer units, or buy from a larger holder.",
	},
	{
		RejectADLConservation, "REJECT_ADL_CONSERVATION",
		"This transaction would create or destroy credits, which indicates a node error. Contact an operator.",
	},
	{
		RejectADLNegativeHolding, "REJECT_ADL_NEGATIVE_HOLDING",
		"The payer has insufficient credits. Pay less, or get more credits first.",
	},
	{RejectADLInvalidTx, "REJECT_ADL_INVALID_TX", "The market does not allow this transaction. " +
		"See the detail for the cause."},
	{RejectADLDustAmount, "REJECT_ADL_DUST_AMOUNT", "The amount is too small. Declare or pay more."},
}

// Codes returns all codes in ascending order.
func Codes() []Code {
	codes := make([]Code, len(codeTable))
	for i := range codeTable {
		codes[i] = codeTable[i].code
	}
	return codes
}

// String returns the code's wire name, such as REJECT_SCHEMA. For an unknown code, it returns CODE_ followed by the
// number.
func (c Code) String() string {
	for i := range codeTable {
		if codeTable[i].code == c {
			return codeTable[i].name
		}
	}
	return "CODE_" + strconv.Itoa(int(c))
}

// Explain returns a description of what happened and what to do about it.
func (c Code) Explain() string {
	for i := range codeTable {
		if codeTable[i].code == c {
			return codeTable[i].sentence
		}
	}
	return "This version of bizra does not recognize the outcome code. Upgrade bizra."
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

// Reject is the error returned when an envelope or JSON input is rejected.
type Reject struct {
	Code   Code
	Detail string // the offending field or limit, and what would be accepted
}

// Rejectf returns a [*Reject] with the given code and a formatted detail.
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

// CodeOf returns the code of the [*Reject] in err's chain. It returns [Success] if err is nil, and
// [RejectInternalError] if the chain contains no Reject.
func CodeOf(err error) Code {
	if err == nil {
		return Success
	}
	if r, ok := errors.AsType[*Reject](err); ok {
		return r.Code
	}
	return RejectInternalError
}

// quoteTruncated quotes at most 48 bytes of s for an error message, so that a sender cannot flood receipts and logs.
func quoteTruncated(s string) string {
	const shownBytesMax = 48
	if len(s) > shownBytesMax {
		return strconv.QuoteToASCII(s[:shownBytesMax]) + "…"
	}
	return strconv.QuoteToASCII(s)
}
