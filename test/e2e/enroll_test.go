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

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

// pasted is a command line of bizra that keeps running, as in a user's second terminal.
type pasted struct {
	t      *testing.T
	output string // path
	stop   func()
}

// paste starts a command with a user's home in dir.
func paste(t *testing.T, dir string, args ...string) *pasted {
	t.Helper()
	out, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()

	c := exec.Command(built(t).bizra, args...)
	c.Env = append(os.Environ(), "BIZRA_HOME="+dir)
	c.Stdout = out
	c.Stderr = out
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}

	p := &pasted{t, out.Name(), sync.OnceFunc(func() { _, _ = c.Process.Signal(os.Interrupt), c.Wait() })}
	t.Cleanup(p.stop)
	return p
}

// await waits until the output matches a pattern, and returns the last group.
func (p *pasted) await(pattern string) (found string) {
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

// member waits until a node that has joined is ready, at the URL that it prints.
func (p *pasted) member() (c *client.Client, s *wire.Status) {
	p.t.Helper()
	c = Client(p.t, []string{p.await(`listening \S+ \S+ (http://127\.0\.0\.1:\d+)\n`)})
	Await(p.t, "wait for the new member", func(ctx context.Context) (err error) {
		if s, err = c.Status(ctx); err == nil && (!s.Ready || s.Role != wire.RoleReadReplica) {
			err = fmt.Errorf("it is a %s: %s", s.Role, s.Reason)
		}
		return err
	})
	return c, s
}

func TestJoinDev(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	dev := paste(t, dir, "dev", "--regions", "2", "--voters", "1", "--http", "127.0.0.1:0", "--data-dir", filepath.Join(t.TempDir(), "dev"))
	join := []string{"node", "--join", dev.await(`(/ip4/127\.0\.0\.1/tcp/\d+/p2p/\w+)\s`)}
	first := paste(t, dir, join...)
	_, one := first.member()
	first.await("digest " + one.Document.Digest)
	_, two := paste(t, dir, join...).member()
	if one.PeerID == two.PeerID || len(one.Addresses) != 1 || !strings.HasPrefix(one.Addresses[0], "/ip4/127.0.0.1/") {
		t.Errorf("the same command twice made the nodes %v and %v", one.Addresses, two.Addresses)
	}

	key := filepath.Join(dir, "agent.key")
	Run(t, "", built(t).bizra, "keygen", "--out", key)
	if out, errOut, code := Run(t, `{"action":"session.open","data":{"session":"s"}}`, built(t).bizra, "submit", "--key", key, "--node", two.HTTP); code != 0 {
		t.Fatalf("a proof through the member: %s%s", out, errOut)
	}

	first.stop()
	c, again := paste(t, dir, join...).member()
	if _, err := c.Session(t.Context(), "s"); err != nil || again.PeerID != one.PeerID {
		t.Errorf("node %s came back as %s: %v", one.PeerID, again.PeerID, err)
	}

	// Open membership belongs to the nodes of `bizra dev`, not to their federation.
	paste(t, dir, "node", "--join", two.Addresses[0]).await("use a voter's multiaddr")
}

func TestJoinWithALine(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1, Federation: []string{"--open-registration"}, Flags: []string{"--open-http=false"}})
	dir, voter := t.TempDir(), r.Voters[0].Ready
	secret := r.InviteMember(r.Voters[0], r.Operator, "--reusable")
	line := []string{"node", "--join", secret, "--listen", "/ip4/127.0.0.1/tcp/0", "--http", "127.0.0.1:0"}
	withoutID, _, _ := strings.Cut(voter.Address, "/p2p/")
	for says, args := range map[string][]string{
		"must end in /p2p/":              {"node", "--join", withoutID},
		"check that the node is running": {"node", "--join", deadAddress(t)},
		"match the pinned digest":        {"node", "--join", voter.Address, "--pin", strings.Repeat("0", 64)},
	} {
		home := filepath.Join(dir, "refused")
		_, errOut, code := r.Bizra(append(args, "--data-dir", home)...)
		if code == 0 || !strings.Contains(errOut, says) || strings.Contains(errOut, "federation new") || exists(home) {
			t.Errorf("bizra %v: exit code %d, a home is left: %t, %s; want %q", args, code, exists(home), errOut, says)
		}
	}
	keyFile, key := r.Key("stranger")
	stranger := dialed(t, key, r.Voters[0])
	if err := p2p.Call(t.Context(), stranger, stranger.Network().Peers()[0], p2p.ProtocolEntries, new(0), new(0)); !errors.Is(err, p2p.ErrCallRefused) {
		t.Errorf("with open registration, a stranger asks for entries: %v", err)
	}
	if _, err := r.Voters[0].Client().EntryAttachments(t.Context(), 0, ""); err == nil || !strings.Contains(err.Error(), "requires the reader role") {
		t.Errorf("with open registration, a stranger reads over HTTP: %v", err)
	}
	node := paste(t, dir, line...)
	c, s := node.member()
	const text = "Only voters keep these words."
	r.MustBizra("session", "open", "s", "--key", keyFile, "--node", voter.HTTP)
	r.MustBizra("session", "step", "s", "--key", keyFile, "--node", voter.HTTP, "--command", "go test ./...", "--description", text)
	Await(t, "wait until the member has the step", func(ctx context.Context) error {
		_, err := c.Session(ctx, "s")
		return err
	})
	var record workload.Record
	agent := r.Agent("agent", &record, r.Voters[0])
	agent.Client = c
	mustAck(t, agent, workload.OpenStep(r.Name, "through-the-member"))
	paste(t, dir, line...).await("a node is already running in this data directory")

	// The line admits further members.
	next := paste(t, t.TempDir(), line...)
	next.member()
	next.stop()
	node.stop()

	r.Voters[0].Kill()
	onVoter, err1 := filesWithWords(r.Voters[0].Home, text)
	onMember, err2 := filesWithWords(dir, text, secret)
	if err := errors.Join(err1, err2); err != nil || len(onVoter) == 0 || len(onMember) > 0 {
		t.Errorf("the text is in %v, and the member has it or the line in %v: %v", onVoter, onMember, err)
	}
	r.Voters[0].Start()
	if _, again := paste(t, dir, line...).member(); again.PeerID != s.PeerID || len(again.Voters) != 1 {
		t.Errorf("node %s came back as %s, with the voters %+v", s.PeerID, again.PeerID, again.Voters)
	}
}

// InviteMember returns a line that an operator has made at a voter.
func (r *Region) InviteMember(at *Node, operator string, flags ...string) string {
	r.t.Helper()
	args := []string{"invite", "read-replica", "--operator-key", operator, "--node", "unix://" + filepath.Join(at.Home, datadir.FileSocket)}
	words := strings.Fields(r.MustBizra(append(args, flags...)...))
	return words[len(words)-1]
}

// JoinHome makes the home of a member, which is named after its folder, without starting it.
func (r *Region) JoinHome(dir string, at *Node, operator string) {
	r.t.Helper()
	r.redeem(dir, r.InviteMember(at, operator, "--name", filepath.Base(dir)))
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
	common := []string{"--operator-key", operator, "--node", "unix://" + filepath.Join(at.Home, datadir.FileSocket)}
	words := strings.Fields(r.MustBizra(append([]string{"invite", "voter", "--name", name}, common...)...))

	var accepting sync.WaitGroup
	accepting.Go(func() {
		_, says, code = r.Bizra(slices.Concat([]string{"access", "accept", name, "--yes"}, common, flags)...)
	})
	defer accepting.Wait()

	home := filepath.Join(r.Dir, name)
	r.redeem(home, words[len(words)-1])
	n = r.Add(home)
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
	return n
}
