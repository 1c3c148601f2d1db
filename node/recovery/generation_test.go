package recovery

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
)

func TestListedVoter_RenamesSurvivorThatDocumentCannotList(t *testing.T) {
	doc := fsmtest.New(2, 1).Document
	r := &Recovery{dataDir: &datadir.DataDir{Identity: datadir.Identity{Region: "a"}, NodeKey: fsmtest.Key("survivor")}}
	for name, want := range map[string]string{"a-9": "a-9", doc.Regions[1].Voters[0].Name: "a-restored", "no name": "a-restored"} {
		r.Report.Survivor = name
		if got := r.listedVoter(doc).Name; got != want {
			t.Errorf("%q is listed as %q, want %q", name, got, want)
		}
	}
}
