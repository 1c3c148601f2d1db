package doctor

import (
	"math"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCheckSpareVoter_RequiresHealthAndQuorumWithoutNode(t *testing.T) {
	self := wire.VoterStatus{NodeKey: "self", Suffrage: wire.RoleVoter}
	up := wire.VoterStatus{Suffrage: wire.RoleVoter}
	silent := wire.VoterStatus{Suffrage: wire.RoleVoter, Silent: true}
	leaving := wire.VoterStatus{Suffrage: wire.RoleVoter, Leaving: true}
	awaited := wire.VoterStatus{Suffrage: wire.SuffrageAwaited}

	for name, c := range map[string]struct {
		voters  []wire.VoterStatus
		finding wire.Severity
		audits  bool
	}{
		"one voter":            {[]wire.VoterStatus{self}, wire.SeverityNotice, false},
		"two voters":           {[]wire.VoterStatus{self, up}, wire.SeverityNotice, false},
		"a third is awaited":   {[]wire.VoterStatus{self, up, awaited}, wire.SeverityWarning, false},
		"a third is leaving":   {[]wire.VoterStatus{self, up, leaving}, wire.SeverityWarning, false},
		"one of four is down":  {[]wire.VoterStatus{self, up, up, silent}, wire.SeverityWarning, false},
		"one of five is down":  {[]wire.VoterStatus{self, up, up, up, silent}, wire.SeverityWarning, true},
		"three voters":         {[]wire.VoterStatus{self, up, up}, wire.SeverityOK, true},
		"a fault":              {[]wire.VoterStatus{self, up, up}, wire.SeverityFault, false},
		"the node cannot tell": {[]wire.VoterStatus{self, up, up}, wire.SeverityUnknown, false},
	} {
		status := &wire.Status{NodeKey: "self", Voters: c.voters, Findings: []wire.Finding{{Severity: c.finding}}}
		if err := CheckSpareVoter(status); (err == nil) != c.audits {
			t.Errorf("%s: got %v, want an audit: %t", name, err, c.audits)
		}
	}
}

func TestCheckScratch_RefusesLedgerLargerThanDisk(t *testing.T) {
	check.NoError(t, CheckScratch(1))
	if CheckScratch(math.MaxInt64/scratchBytesPerEntry) == nil {
		t.Error("a replay of 8 EiB fits in the temporary directory")
	}
}
