package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

func TestVoterReplacement_AfterDiskWipe(t *testing.T) {
	t.Parallel()
	r := New(t, Options{})
	lost := r.Voters[2]
	// An old copy of the data directory, as in a backup.
	bootstrap, err := os.ReadFile(filepath.Join(lost.DataDir, "bootstrap"))
	if err != nil {
		t.Fatal(err)
	}
	for i, v := range r.Voters {
		if i == 0 {
			v.Start()
		} else {
			v.Start("--join", r.Voters[0].Ready.Address)
		}
	}
	for _, v := range r.Voters {
		v.AwaitReady()
		if exists(filepath.Join(v.DataDir, "bootstrap")) {
			t.Errorf("%s has voted and still has its bootstrap file", v.Name)
		}
	}
	var record workload.Record
	agent := r.Agent("agent", &record, r.Voters[0], r.Voters[1])
	mustAck(t, agent, workload.OpenStep(r.Name, "before"))

	lost.Kill()
	wipe(t, lost)
	expectRefusesToStart(t, lost, "neither a Raft store nor the file bootstrap")
	wipe(t, lost)
	if err := os.WriteFile(filepath.Join(lost.DataDir, "bootstrap"), bootstrap, 0o600); err != nil {
		t.Fatal(err)
	}
	expectRefusesToStart(t, lost, "has proofs in its log, but this data directory has none")

	began := time.Now()
	fresh := replaceLostVoter(t, r, lost, "a-4")
	logRecoveryTime(t, "A voter that lost its disk is replaced by a new one", time.Since(began))
	mustAck(t, agent, workload.OpenStep(r.Name, "after"))
	checkHandedOver(t, r, fresh)
	// The region tolerates a failure again, because it has the new voter.
	down := r.Leader()
	if down == fresh {
		down = r.Voters[0]
	}
	down.Kill()
	others := append(r.Others(down), fresh)
	agent.Client = clientOf(t, others)
	mustAck(t, agent, workload.OpenStep(r.Name, "tolerated"))
	down.Start()
	down.AwaitReady()
	voters := []*Node{r.Voters[0], r.Voters[1], fresh}
	checkVoters(t, voters, record.Acked())
	// The replaced voter may not vote any more, even with all of its keys.
	wipe(t, lost)
	expectRefusesToStart(t, lost, "invite voter --replace")
	checkDisks(t, r, voters, record.Acked())
}

// wipe removes everything from a data directory that the node wrote while it ran.
func wipe(t *testing.T, n *Node) {
	t.Helper()
	if n.Running() {
		t.Fatalf("%s runs", n.Name)
	}
	for _, name := range []string{"raft", "state", "snapshots", "peers.json", "bootstrap", "rejected"} {
		if err := os.RemoveAll(filepath.Join(n.DataDir, name)); err != nil {
			t.Fatal(err)
		}
	}
}

// expectRefusesToStart starts a voter that must not vote. It must exit, and say why and what to do.
func expectRefusesToStart(t *testing.T, n *Node, why string) {
	t.Helper()
	from := len(n.Log())
	n.StartUnready()
	if code := n.AwaitExit(); code != rejectedExit {
		t.Errorf("%s ended with exit code %d, not %d", n.Name, code, rejectedExit)
	}

	said := n.Log()[from:]
	last := said[strings.LastIndex(strings.TrimRight(said, "\n"), "\n")+1:]
	if !strings.Contains(last, why) || !strings.Contains(last, "bizra invite voter --replace") {
		t.Errorf("%s ended with %q; it should say %q and name bizra invite voter --replace", n.Name, last, why)
	}
}

// replaceLostVoter replaces a lost node with a new one, as an operator would.
func replaceLostVoter(t *testing.T, r *Region, lost *Node, name string) *Node {
	t.Helper()
	fresh := replaceVoter(t, r, r.Voters[0], lost, r.Operator, name)
	s, err := r.Voters[0].Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	var names []string
	for _, v := range s.Voters {
		if v.Suffrage == wire.RoleVoter {
			names = append(names, v.Name)
		}
	}

	if len(names) != 3 || strings.Contains(strings.Join(names, " "), lost.Name) || !strings.Contains(strings.Join(names, " "), name) {
		t.Fatalf("after the replacement the voters are %v", names)
	}
	return fresh
}

// checkHandedOver checks that a new voter has the region's keys.
func checkHandedOver(t *testing.T, r *Region, fresh *Node) {
	t.Helper()
	for _, name := range []string{"region-log.key", "region-cosign.key"} {
		want, err := os.ReadFile(filepath.Join(r.Voters[0].DataDir, name))
		if err != nil {
			t.Fatal(err)
		}

		got, err := os.ReadFile(filepath.Join(fresh.DataDir, name))
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(want, got) {
			t.Errorf("%s of the new voter is another key", name)
		}

		info, err := os.Stat(filepath.Join(fresh.DataDir, name))
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s of the new voter: %v, %v", name, info, err)
		}
	}
}

// New voters get the addresses of the old ones, while invitations, logins and a read replica are not used.
func TestVoterReplacement_ClientsSurviveFullTurnover(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	invite := func(role string, flags ...string) string {
		socket := "unix://" + filepath.Join(r.Voters[0].DataDir, datadir.FileSocket)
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
	reader.mustRun("login", invite("reader"))
	replica := addReadReplica(t, r, r.Voters[0], "reports")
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

	reader.mustRun("agent", "list")
	newUser(t).mustRun("login", unusedLogin)
	joined := startCommand(t, t.TempDir(), "node", "--join", newReplica, "--listen", "/ip4/127.0.0.1/tcp/0", "--http", "127.0.0.1:0")
	joined.await("the region is ready")

	replica.Start()
	replica.AwaitReady()
}
