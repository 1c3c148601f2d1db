package setup

import (
	"os"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
)

func TestApplicant_SavesNoUntrustedDocument(t *testing.T) {
	document := fsmtest.New(1, 1).Document.Canonical()
	for name, c := range map[string]struct {
		response p2p.AccessResponse
		pin      *[32]byte
		want     error
	}{
		"malformed":          {p2p.AccessResponse{Region: "a", Document: []byte("{")}, nil, p2p.ErrDocument},
		"not the pinned one": {p2p.AccessResponse{Region: "a", Document: document}, &[32]byte{1}, p2p.ErrPin},
		"without the region": {p2p.AccessResponse{Region: "zz", Document: document}, nil, p2p.ErrDocument},
	} {
		a := &applicant{JoinConfig: JoinConfig{Pin: c.pin}, dataDir: &datadir.DataDir{Dir: t.TempDir()}}
		check.ErrorIs(t, a.saveAccepted(&c.response), c.want)
		if files := check.Must(os.ReadDir(a.dataDir.Dir)); len(files) > 0 {
			t.Errorf("%s: the data directory has %v, want nothing", name, files)
		}
	}
}

func TestIsFromOwnRegion_ComparesKeysNotNames(t *testing.T) {
	own := fsmtest.New(2, 1).Document
	replica := &datadir.DataDir{Document: own, Identity: datadir.Identity{Region: "a"}}

	foreign := fsmtest.New(2, 1).Document
	foreign.Regions[0].LogKey = fsmtest.Key("foreign").Public()

	for name, c := range map[string]struct {
		response p2p.AccessResponse
		want     bool
	}{
		"its region":         {p2p.AccessResponse{Region: "a", Document: own.Canonical()}, true},
		"another region":     {p2p.AccessResponse{Region: "b", Document: own.Canonical()}, false},
		"another federation": {p2p.AccessResponse{Region: "a", Document: foreign.Canonical()}, false},
		"no document":        {p2p.AccessResponse{Region: "a"}, false},
	} {
		if got := isFromOwnRegion(&c.response, replica); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
