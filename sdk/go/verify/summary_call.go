package verify

import (
	"fmt"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/outcome"
)

// hashDigits is the length of a constitution's hash in a summary. `bizra constitution show` accepts such a prefix.
const hashDigits = 16

// describeGrant says where the approver's signature is, and what it covers.
func describeGrant(report *certificate.BundleReport) string {
	proven := report.Approval
	signature := fmt.Sprintf("entry %d, signed with key %.16s…", proven.Index, proven.Key)

	// The summary names the person elsewhere, and most IDs only repeat the key. An operator may have chosen another.
	// An operator's own ID is always shown, because its name may also be that of an approver.
	repeatsKey := proven.Approver == fmt.Sprintf("approver-%.16s", proven.Key)
	if proven.Person != "" && proven.Person != proven.Approver && !repeatsKey {
		signature = fmt.Sprintf("entry %d, signed by %q with key %.16s…", proven.Index, proven.Approver, proven.Key)
	}

	switch {
	case proven.Kind == outcome.ApprovalPrompt:
		return ""
	case proven.Kind == certificate.NotIncluded:
		return "not included, so no approver's signature was verified"
	case proven.Kind == outcome.ApprovalStanding:
		return signature + ", for all calls under a rule; the approver did not review this call"
	case proven.Bound:
		return signature + ", for this call's exact arguments"
	case report.Call == nil:
		return signature
	default:
		return signature + ", for this call's ID; it does not bind the arguments, which the region did not receive"
	}
}

// describeApprovalRequest formats the call as its approver read it. It returns "" if the bundle has the arguments,
// because a valid bundle has the same ones in both places.
func describeApprovalRequest(report *certificate.BundleReport) string {
	if report.Approval == nil || report.Approval.Request == "" || report.Call.Arguments != "" {
		return ""
	}

	// The verifier has parsed it already.
	text, _ := pci.Parse([]byte(report.Approval.Request), pci.Limits{BytesMax: certificate.BundleBytesMax})
	arguments, given := text.Get("args")
	if !given {
		return ""
	}

	call := format.Call(report.Call.Tool, arguments.Canonical(), format.ValueBytesMax)
	return call + " (self-reported by the agent)"
}

// describePolicy names the constitution that applied to a call. It adds whether the region had its own rules, and
// whether the agent's machine reports a different constitution.
func describePolicy(report *certificate.BundleReport) string {
	hash := report.Call.PolicyHash
	if hash == "" {
		return ""
	}
	text := fmt.Sprintf("constitution %.*s", hashDigits, hash)

	// If the region adds no rules of its own, the policy ID is a prefix of the constitution's hash.
	if analysis := report.Entry.Analysis; analysis != nil && !strings.HasPrefix(hash, analysis.Policy) {
		text += ", and the region's own rules"
	}
	if local := report.Entry.Envelope.Payload.Data.At("meta", "evaluated_by").String(); local != "" && local != hash {
		text += fmt.Sprintf("; the agent reports that its machine applied constitution %.*s", hashDigits, local)
	}
	return text
}

// describeResult describes the result that the agent reported for a call and in which entry, or why the bundle has
// none.
func describeResult(report *certificate.BundleReport) string {
	call := report.Call
	switch {
	case call.Result == "":
		return ""
	case call.Result == certificate.NotIncluded:
		return "not included: the bundle does not show whether one was reported"
	case call.Result == certificate.NotReported && call.ResultIndex != 0:
		return fmt.Sprintf("not reported: entry %d ends the call without one", call.ResultIndex)
	case call.Result == certificate.NotReported && report.Entry.AwaitsResult():
		at := time.UnixMilli(report.Checkpoint.TimeMillis).UTC().Format(time.DateTime)
		return fmt.Sprintf("not reported as of %s UTC, the time of the certificate", at)
	case call.Result == certificate.NotReported:
		return call.Result
	case call.ResultIndex != 0:
		return fmt.Sprintf("%s, as reported by the agent in entry %d", call.Result, call.ResultIndex)
	default:
		return call.Result + ", as reported by the agent with the call"
	}
}
