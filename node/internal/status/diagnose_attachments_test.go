package status_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/sdk/wire"
)

func TestDiagnose_NamesVoterWithDamagedAttachments(t *testing.T) {
	intact := wire.VoterStatus{Name: "a-1", Suffrage: wire.RoleVoter}
	damaged := wire.VoterStatus{Name: "a-2", Suffrage: wire.RoleVoter, AttachmentsDamaged: true}
	catchingUp := wire.VoterStatus{Name: "a-3", Suffrage: "nonvoter"}

	for wantAdvice, voters := range map[string][]wire.VoterStatus{
		"bizra invite voter --replace a-2": {intact, damaged},
		"bizra region recover":             {damaged, catchingUp},
	} {
		found := status.Diagnose(&wire.Status{Region: "a", Node: "a-1", Role: wire.RoleVoter, Voters: voters}, time.Now())
		found = slices.DeleteFunc(found, func(f wire.Finding) bool { return f.Code != "attachments-damaged" })

		if len(found) != 1 || found[0].Severity != wire.SeverityFault || !strings.Contains(found[0].Advice, wantAdvice) {
			t.Errorf("the findings are %+v, want one fault with the advice %q", found, wantAdvice)
		}
	}
}

func TestDiagnose_NamesKeptTexts(t *testing.T) {
	voters := []wire.VoterStatus{{Name: "a-1", Suffrage: wire.RoleVoter, KeptTexts: []string{"/d/damaged-1/attachments"}}}
	found := status.Diagnose(&wire.Status{Region: "a", Node: "a-1", Role: wire.RoleVoter, Voters: voters}, time.Now())

	if !slices.ContainsFunc(found, func(f wire.Finding) bool {
		return f.Code == "texts-kept" && strings.Contains(f.Detail, voters[0].KeptTexts[0])
	}) {
		t.Errorf("the findings are %+v, want one that names the files", found)
	}
}
