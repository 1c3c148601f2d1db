package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// TestJoin_RejectsDataDirOfOtherFederation covers a federation that was bootstrapped again under the same name. Its old
// read replicas can never follow it.
func TestJoin_RejectsDataDirOfOtherFederation(t *testing.T) {
	check.E2E(t)

	dir, fed := newVoterDataDir(t)
	voter := startNode(t, dir)
	defer closeNode(t, voter)

	awaitReady(t, voter)
	old := fsmtest.New(1, 3).Document
	for d, refused := range map[*federation.Document]bool{fed.Document: false, old: true} {
		h, _, err := datadir.LockNew(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}

		who := datadir.Identity{Version: datadir.FormatVersion, Name: "replica", Region: "a", Role: datadir.RoleReadReplica, Enrolled: true}
		if err := errors.Join(h.SaveReadReplica(who, d), h.Unlock()); err != nil {
			t.Fatal(err)
		}
		check.Eventually(t, check.Patience, fmt.Sprint("the data directory is rejected: ", refused), func() bool { // Join succeeds if the response is slow
			err := setup.Join(t.Context(), h.Dir, setup.JoinConfig{
				Addresses: voter.Addresses(),
				NewHost:   p2p.NewHost,
				Log:       voter.log,
			})
			return (err != nil) == refused && (err == nil || strings.Contains(err.Error(), "another federation"))
		})
	}
}
