package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

// backgroundCommand is a command line of bizra that keeps running, as in a user's second terminal.
type backgroundCommand struct {
	t       *testing.T
	output  string // path
	stop    func()
	process *os.Process
}

// startCommand starts a command with a user's home in dir.
func startCommand(t *testing.T, dir string, args ...string) *backgroundCommand {
	t.Helper()
	out, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()

	c := exec.Command(builtPrograms(t).bizra, args...)
	c.Env = append(os.Environ(), "BIZRA_HOME="+dir)
	c.Stdout = out
	c.Stderr = out
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}

	p := &backgroundCommand{t, out.Name(), sync.OnceFunc(func() { _, _ = c.Process.Signal(os.Interrupt), c.Wait() }), c.Process}
	t.Cleanup(p.stop)
	return p
}

// await waits until the output matches a pattern, and returns the last group.
func (p *backgroundCommand) await(pattern string) (found string) {
	p.t.Helper()
	Await(p.t, "wait for "+pattern, func(context.Context) error {
		text, err := os.ReadFile(p.output)
		m := regexp.MustCompile(pattern).FindSubmatch(text)
		if err != nil || m == nil {
			return fmt.Errorf("the output is:\n%s%v", text, err) //nolint:errorlint // err may be nil
		}
		found = string(m[len(m)-1])
		return nil
	})

	return found
}

// awaitReadReplica waits until a node that has joined is ready, at the URL that it prints.
func (p *backgroundCommand) awaitReadReplica() (c *client.Client, s *wire.Status) {
	p.t.Helper()
	c = Client(p.t, []string{p.await(`listening \S+ \S+ (http://127\.0\.0\.1:\d+)\n`)})
	Await(p.t, "wait for the new read replica", func(ctx context.Context) (err error) {
		if s, err = c.Status(ctx); err == nil && (!s.Ready || s.Role != wire.RoleReadReplica) {
			err = fmt.Errorf("it is a %s: %s", s.Role, s.Reason)
		}
		return err
	})
	return c, s
}

func TestJoin_Dev(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	dev := startCommand(t, dir, "dev", "--regions", "2", "--voters", "1", "--http", "127.0.0.1:0", "--data-dir", filepath.Join(t.TempDir(), "dev"))
	join := []string{"node", "--join", dev.await(`(/ip4/127\.0\.0\.1/tcp/\d+/p2p/\w+)\s`)}
	first := startCommand(t, dir, join...)
	_, one := first.awaitReadReplica()
	first.await("digest " + one.Document.Digest)
	_, two := startCommand(t, dir, join...).awaitReadReplica()
	if one.PeerID == two.PeerID || len(one.Addresses) != 1 || !strings.HasPrefix(one.Addresses[0], "/ip4/127.0.0.1/") {
		t.Errorf("the same command twice made the nodes %v and %v", one.Addresses, two.Addresses)
	}

	key := filepath.Join(dir, "agent.key")
	Run(t, "", builtPrograms(t).bizra, "keygen", "--out", key)
	if out, errOut, code := Run(t, `{"action":"session.open","data":{"session":"s"}}`, builtPrograms(t).bizra, "submit", "--key", key, "--node", two.HTTP); code != 0 {
		t.Fatalf("a proof through the read replica: %s%s", out, errOut)
	}

	first.stop()
	c, again := startCommand(t, dir, join...).awaitReadReplica()
	if _, err := c.Session(t.Context(), "s"); err != nil || again.PeerID != one.PeerID {
		t.Errorf("node %s came back as %s: %v", one.PeerID, again.PeerID, err)
	}

	// Open admission belongs to the nodes of `bizra dev`, not to their federation.
	startCommand(t, dir, "node", "--join", two.Addresses[0]).await("use a voter's multiaddr")
}

func TestJoin_WithInvitation(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1, Federation: []string{"--open-registration"}, Flags: []string{"--open-http=false"}})
	dir, voter := t.TempDir(), r.Voters[0].Ready
	secret := r.InviteReadReplica(r.Voters[0], r.Operator, "--reusable")
	line := []string{"node", "--join", secret, "--listen", "/ip4/127.0.0.1/tcp/0", "--http", "127.0.0.1:0"}
	withoutID, _, _ := strings.Cut(voter.Address, "/p2p/")
	for says, args := range map[string][]string{
		"must end in /p2p/":              {"node", "--join", withoutID},
		"check that the node is running": {"node", "--join", deadAddress(t)},
		"match the pinned digest":        {"node", "--join", voter.Address, "--pin", strings.Repeat("0", 64)},
	} {
		dataDir := filepath.Join(dir, "refused")
		_, errOut, code := r.Bizra(append(args, "--data-dir", dataDir)...)
		if code == 0 || !strings.Contains(errOut, says) || exists(dataDir) {
			t.Errorf("bizra %v: exit code %d, a data directory is left: %t, %s; want %q", args, code, exists(dataDir), errOut, says)
		}
	}
	keyFile, key := r.Key("stranger")
	stranger := newConnectedHost(t, key, r.Voters[0])
	if err := p2p.Call(t.Context(), stranger, stranger.Network().Peers()[0], p2p.ProtocolEntries, new(0), new(0)); !errors.Is(err, p2p.ErrCallRefused) {
		t.Errorf("with open registration, a stranger asks for entries: %v", err)
	}
	if _, err := r.Voters[0].Client().EntryAttachments(t.Context(), 0, ""); err == nil || !strings.Contains(err.Error(), "requires the reader role") {
		t.Errorf("with open registration, a stranger reads over HTTP: %v", err)
	}
	node := startCommand(t, dir, line...)
	c, s := node.awaitReadReplica()
	const text = "Only voters keep these words."
	r.MustBizra("session", "open", "s", "--key", keyFile, "--node", voter.HTTP)
	r.MustBizra("session", "step", "s", "--key", keyFile, "--node", voter.HTTP, "--command", "go test ./...", "--description", text)
	Await(t, "wait until the read replica has the step", func(ctx context.Context) error {
		_, err := c.Session(ctx, "s")
		return err
	})
	var record workload.Record
	agent := r.Agent("agent", &record, r.Voters[0])
	agent.Client = c
	mustAck(t, agent, workload.OpenStep(r.Name, "through-the-replica"))
	startCommand(t, dir, line...).await("a node is already running in this data directory")

	// The line admits further read replicas.
	next := startCommand(t, t.TempDir(), line...)
	next.awaitReadReplica()
	next.stop()
	node.stop()

	r.Voters[0].Kill()
	onVoter, err1 := filesWithWords(r.Voters[0].DataDir, text)
	onReplica, err2 := filesWithWords(dir, text, secret)
	if err := errors.Join(err1, err2); err != nil || len(onVoter) == 0 || len(onReplica) > 0 {
		t.Errorf("the attachment is in %v, and the read replica has it or the line in %v: %v", onVoter, onReplica, err)
	}
	r.Voters[0].Start()
	if _, again := startCommand(t, dir, line...).awaitReadReplica(); again.PeerID != s.PeerID || len(again.Voters) != 1 {
		t.Errorf("node %s came back as %s, with the voters %+v", s.PeerID, again.PeerID, again.Voters)
	}
}

// InviteReadReplica returns a line that an operator has made at a voter.
func (r *Region) InviteReadReplica(at *Node, operator string, flags ...string) string {
	r.t.Helper()
	args := []string{"invite", "read-replica", "--operator-key", operator, "--node", "unix://" + filepath.Join(at.DataDir, datadir.FileSocket)}
	words := strings.Fields(r.MustBizra(append(args, flags...)...))
	return words[len(words)-1]
}

// CreateReplicaDataDir makes the data directory of a read replica, which is named after its folder, without starting
// it.
func (r *Region) CreateReplicaDataDir(dir string, at *Node, operator string) {
	r.t.Helper()
	r.redeem(dir, r.InviteReadReplica(at, operator, "--name", filepath.Base(dir)))
}

// redeem makes a data directory with an invitation. For a voter, it waits until that is accepted.
func (r *Region) redeem(dir, invitation string) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), Patience)
	defer cancel()

	line, err := connect.ParseInvitation(invitation)
	if err != nil {
		r.t.Fatal(err)
	}

	cfg := setup.JoinConfig{Invitation: line, Addresses: line.Addresses, NewHost: p2p.NewHost, Log: slog.New(slog.DiscardHandler)}
	cfg.OnWait = func(string) {}
	if err := setup.Join(ctx, dir, cfg); err != nil {
		r.t.Fatal(err)
	}
}

// AcceptVoter invites a voter at a node, and starts it while `bizra access accept` runs with some flags. It returns the
// new node, and the error output and the exit code of that command.
func (r *Region) AcceptVoter(at *Node, operator, name string, flags ...string) (n *Node, says string, code int) {
	r.t.Helper()
	common := []string{"--operator-key", operator, "--node", "unix://" + filepath.Join(at.DataDir, datadir.FileSocket)}
	words := strings.Fields(r.MustBizra(append([]string{"invite", "voter", "--name", name}, common...)...))

	var accepting sync.WaitGroup
	accepting.Go(func() {
		_, says, code = r.Bizra(slices.Concat([]string{"access", "accept", name, "--yes"}, common, flags)...)
	})
	defer accepting.Wait()

	dataDir := filepath.Join(r.Dir, name)
	r.redeem(dataDir, words[len(words)-1])
	n = r.Add(dataDir)
	n.Start("--join", at.Ready.Address)

	accepting.Wait()
	return n, says, code
}

// replaceVoter replaces a voter with a new node, as an operator would at another voter or the same one.
func replaceVoter(t *testing.T, r *Region, at, old *Node, operator, name string) *Node {
	t.Helper()
	n, says, code := r.AcceptVoter(at, operator, name, "--replace", old.Name)
	if code != 0 {
		t.Fatalf("replace %s with %s: exit code %d\n%s", old.Name, name, code, says)
	}
	n.AwaitReady()

	// A removed voter leaves itself out of its own status at once, but is needed until the new leader has removed it.
	Await(t, "wait until "+name+" no longer lists "+old.Name, func(ctx context.Context) error {
		status, err := n.Stale().Status(ctx)
		if err == nil && slices.ContainsFunc(status.Voters, func(v wire.VoterStatus) bool { return v.Leaving }) {
			return fmt.Errorf("the voters are %+v", status.Voters)
		}
		return err
	})
	return n
}

const acceptLine = `bizra access accept (\w{4}-\w{4}-\w{4}-\w{4})\n`

// startJoin runs `bizra node --join`. Its only further flag lets the test read the node's status.
func startJoin(t *testing.T, dir string, args ...string) *backgroundCommand {
	t.Helper()
	return startCommand(t, dir, append([]string{"node", "--open-http", "--join"}, args...)...)
}

// TestJoin_ByMultiaddr joins a closed region whose bootstrap voter is gone. The node knows one voter, and the operator
// uses the other.
func TestJoin_ByMultiaddr(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	known := replaceVoter(t, r, r.Voters[0], r.Voters[0], r.Operator, "a-2")
	r.Voters[0].Kill()
	other := addVoter(t, r, known, "a-3")
	operate := func(args ...string) string {
		return r.MustBizra(append(args, "--node", other.Ready.HTTP)...)
	}

	dir := t.TempDir()
	byName := strings.Replace(known.Ready.Address, "/ip4/127.0.0.1/", "/dns4/localhost/", 1)
	before := ledgerSize(t, known)
	node := startJoin(t, dir, byName)
	fingerprint := node.await(acceptLine)
	node.stop()

	node = startJoin(t, dir, byName)
	if again := node.await(acceptLine); again != fingerprint {
		t.Fatalf("after a restart, the fingerprint is %s, want %s", again, fingerprint)
	}
	if listed := operate("access", "list"); !strings.Contains(listed, fingerprint) {
		t.Errorf("another voter does not list the request of %s:\n%s", fingerprint, listed)
	}
	document := filepath.Join(dir, "nodes", "local-1", "federation.json")
	if now := ledgerSize(t, known); now != before || exists(document) {
		t.Errorf("a pending node has the document, or the ledger grew from %d to %d entries", before, now)
	}

	accept := []string{"access", "accept", strings.ToLower(fingerprint), "--yes", "--operator-key", r.Operator}
	operate(append(accept, "--name", "reports")...)
	_, first := node.awaitReadReplica()
	node.await("name +reports")
	if says := operate(accept...); !strings.Contains(says, "reports has already been accepted") {
		t.Errorf("accepting it again prints %q", says)
	}

	// A read replica's address is of no use to a new node.
	startJoin(t, t.TempDir(), first.Addresses[0]).await("use a voter's multiaddr")

	// Both voters move, and the node is told of one that it has never been given.
	node.stop()
	known.Stop()
	other.Stop()
	for _, voter := range []*Node{known, other} {
		if err := os.Remove(filepath.Join(voter.DataDir, "peers.json")); err != nil {
			t.Fatal(err)
		}
	}
	known.listen, other.listen = "/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/tcp/0"
	known.Start()
	other.Start("--join", known.Ready.Address)
	other.AwaitReady()

	node = startJoin(t, dir, other.Ready.Address)
	if _, moved := node.awaitReadReplica(); moved.PeerID != first.PeerID {
		t.Errorf("with a new address, node %s came back as %s", first.PeerID, moved.PeerID)
	}

	node.stop()
	operate("access", "revoke", "reports", "--yes", "--operator-key", r.Operator)
	startJoin(t, dir, other.Ready.Address).await("removed from its region: its access was revoked")
}

func ledgerSize(t *testing.T, n *Node) int64 {
	t.Helper()
	s, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s.Ledger.Size
}

// TestJoin_DuringRequestFlood has more requests to join than a voter has places and connections, from the same address
// as the honest nodes.
func TestJoin_DuringRequestFlood(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	voter := r.Voters[0]
	target, err := p2p.ParseAddress(voter.Ready.Address)
	if err != nil {
		t.Fatal(err)
	}

	const flooders = 100
	ctx, stop := context.WithCancel(network.WithForceDirectDial(t.Context(), "no backoff"))
	var flooding sync.WaitGroup
	defer flooding.Wait()
	defer stop()

	for range flooders {
		h, err := p2p.NewHost(p2p.Config{Key: newKey(t)})
		if err != nil {
			t.Fatal(err)
		}

		flooding.Go(func() {
			defer h.Close()
			for periodic.Sleep(ctx, periodic.Vary(time.Second)) == nil {
				if h.Connect(ctx, target) == nil {
					_, _ = p2p.RequestAccess(ctx, h, target.ID, p2p.AccessRequest{Uninvited: true})
				}
			}
		})
	}

	const placesOfOneAddress = 16
	Await(t, "wait until the flood has filled its places", func(ctx context.Context) error {
		listed, err := voter.Client().AccessRequests(ctx, "")
		if err == nil && len(listed.Requests) != placesOfOneAddress {
			err = fmt.Errorf("%d requests are listed, want %d", len(listed.Requests), placesOfOneAddress)
		}
		return err
	})

	before := ledgerSize(t, voter)
	line := r.InviteReadReplica(voter, r.Operator)
	startJoin(t, t.TempDir(), line, "--listen", "/ip4/127.0.0.1/tcp/0", "--http", "127.0.0.1:0").awaitReadReplica()

	node := startJoin(t, t.TempDir(), voter.Ready.Address)
	r.MustBizra("access", "accept", node.await(acceptLine), "--yes", "--timeout", Patience.String(),
		"--operator-key", r.Operator, "--node", voter.Ready.HTTP)
	node.awaitReadReplica()

	if added := ledgerSize(t, voter) - before; added != 3 {
		t.Errorf("the ledger has %d new entries, want an invitation, its use and one acceptance", added)
	}
}
