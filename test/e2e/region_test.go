package e2e

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/newfederation"
	"github.com/bizra/bizra/test/kit/proc"
	"github.com/bizra/bizra/test/kit/workload"
)

// Patience limits every wait without a limit of its own. It is much longer than a busy machine needs.
const Patience = check.Patience

// coverageDir is the environment variable with the directory for the counters of a program built with -cover. `go test
// -cover` sets it.
const coverageDir = "GOCOVERDIR"

func measuresCoverage() bool { return os.Getenv(coverageDir) != "" }

// Options configures regions.
type Options struct {
	Binary string   // of bizra; "": the one under test
	Name   string   // of federation and region; "": a
	Voters int      // 0: 3
	Flags  []string // further flags of every `bizra node`
	Closed bool     // HTTP needs a token, as by default; the kit then reads a node's status from its socket

	Federation []string // further flags of [newfederation.Run]
}

// Region is a region of real processes in a temporary directory.
type Region struct {
	t testing.TB
	// binary and flags apply to all nodes of the region.
	binary string
	flags  []string
	closed bool

	Dir      string // created by [newfederation.Run]
	Name     string
	Document string // path
	Operator string // path of the operator's key
	Voters   []*Node
	others   []*Node // read replicas and replacements
}

// Node is a data directory and the process that runs it, if there is one.
type Node struct {
	Name    string
	DataDir string
	Runs    int        // how often it was started
	Ready   proc.Ready // of the last run
	t       testing.TB
	r       *Region
	run     *proc.Node // nil while it is stopped
	log     string     // path
	// These fields are set only for a node on a machine of a lab (see On) or behind a relay (see Link).
	binary string
	listen string
	http   string
	flags  []string

	stale   *client.Client
	staleAt string // URL of stale
}

// New creates a federation with one region. Nothing is started.
func New(t testing.TB, o Options) *Region {
	t.Helper()
	if o.Name == "" {
		o.Name = "a"
	}
	return newFederation(t, o, o.Name)[0]
}

func newFederation(t testing.TB, o Options, names ...string) (regions []*Region) {
	t.Helper()
	if o.Voters == 0 {
		o.Voters = 3
	}

	if o.Closed {
		o.Flags = append(o.Flags, "--open-http=false")
	}

	dir := filepath.Join(t.TempDir(), o.Name)
	for _, region := range names {
		r := &Region{
			t: t, binary: cmp.Or(o.Binary, builtPrograms(t).bizra), flags: o.Flags, closed: o.Closed, Dir: dir, Name: region,
			Document: filepath.Join(dir, "federation.json"), Operator: filepath.Join(dir, "operators", region+".key"),
		}
		for i := range o.Voters {
			name := fmt.Sprintf("%s-%d", region, i+1)
			r.Voters = append(r.Voters, &Node{
				Name:    name,
				DataDir: filepath.Join(dir, name),
				t:       t,
				r:       r,
				log:     filepath.Join(dir, name+".log"),
			})
		}
		t.Cleanup(r.cleanUp)
		regions = append(regions, r)
	}

	flags := []string{"--name", o.Name, "--region-names", strings.Join(names, ","), "--voters", fmt.Sprint(o.Voters), "--out", dir}
	if o.Binary != "" { // an earlier release has another default constitution
		law := filepath.Join(t.TempDir(), "constitution.yaml")
		check.NoError(t, os.WriteFile(law, []byte(regions[0].MustBizra("constitution", "show", "--default")), 0o600))
		flags = append(flags, "--constitution", law)
	}
	check.NoError(t, newfederation.Run(append(flags, o.Federation...)...))
	return regions
}

// Bootstrap creates a region, starts its voters and waits until all can serve.
func Bootstrap(t testing.TB, o Options) *Region {
	t.Helper()
	r := New(t, o)
	startAll(r)
	return r
}

// BootstrapFederation creates regions, starts their voters and waits until all can serve.
func BootstrapFederation(t testing.TB, o Options, names ...string) []*Region {
	t.Helper()
	regions := newFederation(t, o, names...)
	startAll(regions...)
	return regions
}

// BootstrapLinked does the same as [BootstrapFederation], with every node behind a relay.
func BootstrapLinked(t testing.TB, o Options, names ...string) ([]*Region, *Links) {
	t.Helper()
	regions := newFederation(t, o, names...)
	links := Link(t, regions...)
	startAll(regions...)
	return regions, links
}

// startAll starts the voters of new regions and waits until all can serve.
func startAll(regions ...*Region) {
	regions[0].t.Helper()
	var voters []*Node
	for _, r := range regions {
		voters = append(voters, r.Voters...)
	}

	first, others := voters[0], voters[1:]
	first.Start()
	for _, v := range others {
		v.StartUnready("--join", first.Ready.Address)
	}

	for _, v := range others {
		v.AwaitListening()
	}

	for _, v := range voters {
		v.AwaitReady()
	}
}

// Add adds a node with an existing data directory.
func (r *Region) Add(dataDir string) *Node {
	name := filepath.Base(dataDir)
	n := &Node{Name: name, DataDir: dataDir, t: r.t, r: r, log: filepath.Join(r.Dir, name+".log")}
	r.others = append(r.others, n)
	return n
}

func (r *Region) nodes() []*Node { return append(append([]*Node(nil), r.Voters...), r.others...) }

// cleanUp stops everything after the test.
func (r *Region) cleanUp() {
	for _, n := range r.nodes() {
		if n.run != nil {
			n.cleanUp()
		}
		if r.t.Failed() && n.Runs > 0 {
			r.t.Logf("the log of %s ends:\n%s", n.Name, n.logTail(30))
		}
	}
}

// cleanUp kills the process. If coverage is measured, it first asks the process to stop, because a killed one writes no
// counters.
func (n *Node) cleanUp() {
	if measuresCoverage() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = n.run.Stop(ctx) // a paused or broken node can't
	}
	n.run.End()
}

func (n *Node) logTail(lines int) string {
	text, err := os.ReadFile(n.log)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
	all = all[max(0, len(all)-lines):]
	for i, line := range all {
		all[i] = line[:min(len(line), logLineMax)]
	}
	return strings.Join(all, "\n")
}

const logLineMax = 400 // bytes shown of a line

// Bizra runs a bizra command.
func (r *Region) Bizra(args ...string) (stdout, stderr string, code int) {
	r.t.Helper()
	return Run(r.t, "", r.binary, args...)
}

// MustBizra runs a bizra command, which must succeed, and returns its output.
func (r *Region) MustBizra(args ...string) string {
	r.t.Helper()
	stdout, stderr, code := r.Bizra(args...)
	if code != 0 {
		r.t.Fatalf("bizra %s: exit %d\n%s%s", strings.Join(args, " "), code, stdout, stderr)
	}
	return stdout
}

// Run runs a program with an input, for at most [Patience].
func Run(t testing.TB, input, program string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()

	c := exec.CommandContext(ctx, program, args...)
	c.Stdin = strings.NewReader(input)
	var out, errOut bytes.Buffer
	c.Stdout, c.Stderr = &out, &errOut
	err := c.Run()
	var exit *exec.ExitError
	if err != nil && (!errors.As(err, &exit) || ctx.Err() != nil) {
		t.Fatalf("%s %s did not run to its end: %v\n%s%s", program, strings.Join(args, " "), err, out.String(), errOut.String())
	}
	return out.String(), errOut.String(), c.ProcessState.ExitCode()
}

// portsTried counts the candidates of takePort, for all parallel tests.
var portsTried atomic.Int64

// takePort returns an unused TCP port below the ephemeral range. The kernel could give an ephemeral port to another
// test while its node is stopped, and the node could then not restart.
func takePort(t testing.TB) int64 {
	t.Helper()
	const first, count = 20_000, 12_000
	offset := int64(os.Getpid()) * 997 // separates concurrent runs of this package

	for range count {
		port := first + (offset+portsTried.Add(1))%count

		// Don't test it by listening: a process that is forked meanwhile would hold the socket until it calls exec.
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			return port
		}
		_ = conn.Close()
	}

	t.Fatalf("all %d ports from %d are in use", count, first)
	return 0
}

// StartUnready starts the node and doesn't wait. After the first start, the node keeps its addresses.
func (n *Node) StartUnready(flags ...string) {
	n.t.Helper()
	if n.run != nil {
		n.t.Fatalf("%s runs already", n.Name)
	}

	cfg := proc.Config{
		Binary:  cmp.Or(n.binary, n.r.binary),
		DataDir: n.DataDir,
		Log:     n.log,
		Listen:  n.listen,
		HTTP:    n.http,
		Flags:   append(append(append([]string(nil), n.r.flags...), n.flags...), flags...),
	}
	if n.Ready.Address != "" {
		if n.listen == "" {
			cfg.Listen, _, _ = strings.Cut(n.Ready.Address, "/p2p/")
		}
		if n.http == "" {
			cfg.HTTP = strings.TrimPrefix(n.Ready.HTTP, "http://")
		}
	}

	if cfg.Listen == "" {
		cfg.Listen = fmt.Sprint("/ip4/127.0.0.1/tcp/", takePort(n.t))
	}
	if cfg.HTTP == "" {
		cfg.HTTP = fmt.Sprint("127.0.0.1:", takePort(n.t))
	}

	run, err := proc.Start(cfg)
	if err != nil {
		n.t.Fatal(err)
	}

	n.run = run
	n.Runs++
}

// Start starts the node and waits until it listens. It may not be able to serve yet.
func (n *Node) Start(flags ...string) {
	n.t.Helper()
	n.StartUnready(flags...)
	n.AwaitListening()
}

// AwaitListening waits until the node listens.
func (n *Node) AwaitListening() {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), Patience)
	defer cancel()
	ready, err := n.run.Ready(ctx)
	if err != nil {
		n.t.Fatal(err)
	}
	n.Ready = ready
}

// Use makes the next start use another program.
func (n *Node) Use(binary string) { n.binary = binary }

// Running reports whether the test has started the node and not stopped it.
func (n *Node) Running() bool { return n.run != nil }

// Kill ends the node with SIGKILL.
func (n *Node) Kill() {
	n.t.Helper()
	if n.run == nil {
		n.t.Fatalf("kill %s: it does not run", n.Name)
	}
	if err := n.run.Kill(); err != nil {
		n.t.Fatal(err)
	}
	n.run = nil
}

// Stop ends the node with SIGTERM. It must exit with 0.
func (n *Node) Stop() {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), Patience)
	defer cancel()
	if err := n.run.Stop(ctx); err != nil {
		n.t.Fatal(err)
	}
	n.run = nil
}

// AwaitExit waits until the node ends by itself, and returns its exit code.
func (n *Node) AwaitExit() int {
	n.t.Helper()
	select {
	case <-n.run.Exited():
	case <-time.After(Patience):
		n.t.Fatalf("%s has not ended by itself after %v", n.Name, Patience)
	}
	code := n.run.ExitCode()
	n.run = nil
	return code
}

// Process returns the running process, or nil.
func (n *Node) Process() *proc.Node { return n.run }

// Log returns the logs of all starts.
func (n *Node) Log() string {
	text, err := os.ReadFile(n.log)
	if err != nil {
		n.t.Fatal(err)
	}
	return string(text)
}

// AwaitLog waits until the log contains a text after the given position.
func (n *Node) AwaitLog(from int, text string) {
	n.t.Helper()
	Await(n.t, fmt.Sprintf("wait until the log of %s says %q", n.Name, text), func(context.Context) error {
		if !strings.Contains(n.Log()[from:], text) {
			return errors.New("it does not")
		}
		return nil
	})
}

// Client returns a client of this node.
func (n *Node) Client(change ...func(*client.Config)) *client.Client {
	n.t.Helper()
	return Client(n.t, []string{n.Ready.HTTP}, change...)
}

// Socket returns the URL of the node's private socket.
func (n *Node) Socket() string { return "unix://" + filepath.Join(n.DataDir, "api.sock") }

// Stale returns a client that reads this node's own state, without retries.
func (n *Node) Stale() *client.Client {
	n.t.Helper()
	address := n.Ready.HTTP
	if n.r.closed {
		address = n.Socket()
	}

	if n.stale == nil || n.staleAt != address {
		n.staleAt = address
		n.stale = Client(n.t, []string{address}, func(c *client.Config) { c.Stale, c.RetriesMax = true, -1 })
	}
	return n.stale
}

// Client returns a client of several URLs.
func Client(t testing.TB, urls []string, change ...func(*client.Config)) *client.Client {
	t.Helper()
	cfg := client.Config{URLs: urls}
	for _, c := range change {
		c(&cfg)
	}

	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// Await polls until try returns nil, for at most [Patience].
func Await(t testing.TB, what string, try func(ctx context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	if err := proc.Poll(ctx, what, try); err != nil {
		t.Fatal(err)
	}
}

// Status returns the node's status.
func (n *Node) Status(ctx context.Context) (*wire.Status, error) { return n.Stale().Status(ctx) }

// AwaitReady waits until the node can serve.
func (n *Node) AwaitReady() {
	n.t.Helper()
	Await(n.t, "wait until "+n.Name+" can serve", func(ctx context.Context) error {
		s, err := n.Status(ctx)
		if err != nil {
			return n.failIfExited(err)
		}
		if !s.Ready {
			return n.failIfExited(fmt.Errorf("not ready: %s", s.Reason))
		}
		return nil
	})
}

// failIfExited ends the test if the process has ended. Otherwise it returns err.
func (n *Node) failIfExited(err error) error {
	select {
	case <-n.run.Exited():
		n.t.Fatalf("%s has ended with exit code %d: %v", n.Name, n.run.ExitCode(), err)
	default:
	}
	return err
}

// AwaitSize waits until the node's ledger has at least this many entries.
func (n *Node) AwaitSize(size int64) {
	n.t.Helper()
	Await(n.t, fmt.Sprintf("wait until %s has %d entries", n.Name, size), func(ctx context.Context) error {
		s, err := n.Status(ctx)
		if err != nil {
			return n.failIfExited(err)
		}
		if s.Ledger.Size < size {
			return n.failIfExited(fmt.Errorf("it has %d", s.Ledger.Size))
		}
		return nil
	})
}

// Leader waits until all running voters agree on a running leader, and returns it.
func (r *Region) Leader() *Node {
	r.t.Helper()
	var leader *Node
	Await(r.t, "wait for a leader", func(ctx context.Context) error {
		key := ""
		leader = nil
		for _, n := range r.nodes() {
			if n.run == nil {
				continue
			}

			s, err := n.Status(ctx)
			if err != nil {
				return n.failIfExited(err)
			}
			if s.Role != wire.RoleVoter {
				continue
			}
			if s.Raft.Leader == "" || key != "" && key != s.Raft.Leader {
				return fmt.Errorf("%s says %q, another %q", n.Name, s.Raft.Leader, key)
			}
			if key = s.Raft.Leader; key == s.NodeKey {
				leader = n
			}
		}

		if leader == nil {
			return fmt.Errorf("the leader %q does not run", key)
		}
		return nil
	})

	return leader
}

// Others returns the running voters except one.
func (r *Region) Others(but *Node) []*Node {
	var others []*Node
	for _, v := range r.Voters {
		if v != but && v.run != nil {
			others = append(others, v)
		}
	}
	return others
}

// Key creates an agent's key in a file.
func (r *Region) Key(name string) (path string, key *pci.PrivateKey) {
	r.t.Helper()
	path = filepath.Join(r.Dir, name+".key")
	r.MustBizra("keygen", "--out", path)
	key, err := pci.LoadKey(path)
	if err != nil {
		r.t.Fatal(err)
	}
	return path, key
}

// Agent creates and registers an agent that submits to the given nodes.
func (r *Region) Agent(id string, record *workload.Record, nodes ...*Node) *workload.Agent {
	r.t.Helper()
	_, key := r.Key(id)
	urls := make([]string, len(nodes))
	for i, n := range nodes {
		urls[i] = n.Ready.HTTP
	}

	c := Client(r.t, urls)
	policy, err := c.Policy(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}

	operatorKey, err := pci.LoadKey(r.Operator)
	if err != nil {
		r.t.Fatal(err)
	}

	known := client.Context{PolicyHash: policy.PolicyHash, Region: policy.Region, Document: policy.DocumentDigest}
	operator := &workload.Agent{
		Client: c,
		Signer: client.Sender{Key: operatorKey, AgentType: pci.AgentSAT},
		Known:  known,
		Record: record,
	}
	if _, err := operator.Submit(r.t.Context(), workload.RegisterAttendedStep(policy.Region, id, key.Public())); err != nil {
		r.t.Fatalf("register agent %s: %v", id, err)
	}
	return &workload.Agent{Client: c, Signer: client.Sender{Key: key, AgentID: id}, Known: known, Record: record}
}
