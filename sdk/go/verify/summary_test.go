package verify

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSummary_ExplainsMissingArguments(t *testing.T) {
	for _, c := range []struct {
		data string
		call certificate.Call
		want string
	}{
		{`{"amounts":{"fee":500000}}`, certificate.Call{Tool: "refund"}, "refund, fee 0.5"},
		{`{"input":{}}`, certificate.Call{Tool: "run"}, "run (arguments not in this bundle)"},
		{`{"input":{}}`, certificate.Call{Tool: "run", Private: true}, "run (input kept on the agent's machine)"},
		{`{}`, certificate.Call{Tool: "refund amount=1"}, `"refund amount=1"`},
	} {
		data, err := pci.Parse([]byte(c.data), pci.Limits{})
		check.NoError(t, err)
		if got := describeToolCall(data, &c.call); got != c.want {
			t.Errorf("%s is described as %s, want %s", c.data, got, c.want)
		}
	}
}

func TestSummary_DistinguishesApprovalKinds(t *testing.T) {
	for kind, want := range map[string]string{
		outcome.ApprovalSigned:   `, approved by "fay" (rule refunds)`,
		outcome.ApprovalStanding: `, under a standing approval by "fay" (rule refunds)`,
		outcome.ApprovalPrompt:   ", but left to the agent CLI's prompt, whose answer is not signed (rule refunds)",
		certificate.NotIncluded:  ", with an approval that is NOT IN THIS BUNDLE (rule refunds)",
	} {
		if got := describeApproval(&certificate.Approval{Kind: kind, Approver: "fay"}, "refunds"); got != want {
			t.Errorf("the approval %q is told as %q, want %q", kind, got, want)
		}
	}
}

func TestSummary_ShowsOnlyAttachmentWithSignedDigest(t *testing.T) {
	signed, other := attachment.Attachment{Text: "signed"}, attachment.Attachment{Text: "other"}
	field := check.Must(pci.FromGo(check.Must(signed.Digest()).Fields()))

	text, _ := textOf(field, []attachment.Attachment{other, signed})
	check.Equal(t, text, "signed")

	_, withheld := textOf(field, []attachment.Attachment{other})
	check.Equal(t, withheld, true)
}

func TestSummarize_ReturnsNilForInvalidBundle(t *testing.T) {
	report := certificate.VerifyBundleOf([]byte("{}"), fsmtest.New(1, 1).Document, "")
	check.Equal(t, Summarize(report), nil)
}
