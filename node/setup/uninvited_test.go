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
