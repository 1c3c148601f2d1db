package calls

import (
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

// newEntry returns an entry at the Unix epoch, with a proof that signer has signed.
func newEntry(signer, actionName, data string) *entry.Entry {
	draft := pci.Draft{
		AgentType: pci.AgentPAT, AgentID: signer, Action: actionName, IhsanScore: 1, SNRScore: 1,
		Data: check.Must(pci.Parse([]byte(data), pci.Limits{})),
	}
	proof := check.Must(pci.Sign(draft, pci.NewKeyFromSeed([32]byte{9})))
	return &entry.Entry{Kind: entry.KindProof, Index: 9, Envelope: proof}
}

// newCall returns the entry of an allowed call.
func newCall(data string) *entry.Entry {
	call := newEntry("ada", action.SessionTransition, data)
	call.Outcome.Verdict = outcome.Allowed
	return call
}

func TestMetaOf_KeepsModelAndAuditOnlyForTheirTools(t *testing.T) {
	for _, tool := range []string{"refund", effect.ModelTool, auditTool} {
		t.Run(tool, func(t *testing.T) {
			meta := MetaOf(newCall(`{"tool":"` + tool + `","meta":{"inference":{},"audit":{}}}`))
			check.Equal(t, meta.Inference != nil, tool == effect.ModelTool)
			check.Equal(t, meta.Audit != nil, tool == auditTool)
		})
	}
}

func TestOf_ShowsClaimedTimeOnlyIfFarFromEntry(t *testing.T) {
	rowClaiming := func(offset time.Duration) *Row {
		return Of(newCall(`{"meta":{"at":"` + time.Unix(0, 0).Add(offset).UTC().Format(time.RFC3339) + `"}}`))
	}

	check.Equal(t, rowClaiming(claimTolerance-time.Second).Claimed, "")
	check.Equal(t, rowClaiming(claimTolerance).Claimed, outcome.Time(claimTolerance.Milliseconds()).String())
}
