package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/check"
)

// New voters get the addresses of the old ones, while invitations, logins and a read replica are not used.
func TestClientsSurviveTheReplacementOfAllVoters(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	invite := func(role string, flags ...string) string {
		socket := "unix://" + filepath.Join(r.Voters[0].Home, datadir.FileSocket)
		args := append([]string{"invite", role, "--operator-key", r.Operator, "--node", socket}, flags...)
		_, encoded, _ := strings.Cut(r.MustBizra(args...), connect.InvitationPrefix)
		return connect.InvitationPrefix + strings.TrimSpace(encoded)
	}

	place, _, _ := strings.Cut(r.Voters[1].Ready.Address, "/p2p/")
	name := strings.Replace(place, "/ip4/127.0.0.1/", "/dns4/localhost/", 1)
	containers := invite("agent", "--reusable", "--valid", "2160h")
	containersByName := invite("agent", "--reusable", "--address", name)
	unusedLogin, newReplica := invite("reader"), invite("read-replica", "--address", name)

	reader := newUser(t)
	reader.must("login", invite("reader"))
	replica := join(t, r, r.Voters[0], "reports")
	replica.Stop()

	for range r.Voters {
		old := r.Voters[2]
		old.Stop()
		heir := replaceVoter(t, r, r.Voters[0], old, r.Operator, "heir-of-"+old.Name)

		heir.Stop()
		heir.listen, _, _ = strings.Cut(old.Ready.Address, "/p2p/")
		heir.Start()
		heir.AwaitReady()
		r.Voters = []*Node{heir, r.Voters[0], r.Voters[1]}
	}

	for _, text := range []string{containers, containersByName} {
		line, err := connect.ParseInvitation(text)
		check.NoError(t, err)
		if _, err := connect.Join(t.Context(), line, connect.JoinOptions{}); err != nil {
			t.Errorf("a container cannot join through %v: %v", line.Addresses, err)
		}
	}

	reader.must("agent", "list")
	newUser(t).must("login", unusedLogin)
	joined := paste(t, t.TempDir(), "node", "--join", newReplica, "--listen", "/ip4/127.0.0.1/tcp/0", "--http", "127.0.0.1:0")
	joined.await("the region is ready")

	replica.Start()
	replica.AwaitReady()
}
