//go:build drills && linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/test/kit/netlab"
	"github.com/bizra/bizra/test/kit/workload"
	"github.com/bizra/bizra/test/kit/wrongclock"
)

// On places a node on a host before its next start. It listens on port 4420 of all addresses, and serves HTTP on 8420.
func (n *Node) On(h *netlab.Host) {
	n.binary = h.Program(n.r.binary)
	n.http = net.JoinHostPort(h.Address, "8420")
	n.listen = "/ip4/0.0.0.0/tcp/4420"
	n.flags = []string{
		"--listen", "/ip4/0.0.0.0/udp/4420/quic-v1", "--listen", "/ip6/::/tcp/4420", "--listen",
		"/ip6/::/udp/4420/quic-v1",
	}
}

const healthy = `ok +(reads|records)`

var (
	complaint = regexp.MustCompile(`(?m)^ +(FAULT|warning) .*`)
	// The lab has no agent CLI, a workstation is no reader, and the second region is small.
	// A voter is healthy even if its read replica is not.
	expectedInLab = regexp.MustCompile(
		`guarded according to its settings|not compared with the ledger|has only 1 voter|No heartbeat from read replica`)
)

// expectVerdict waits until the report of doctor matches a pattern, in which "…" stands for the rest of a finding and
// its advice. Only a pattern with a fault allows faults, and that of a healthy node allows no warning either.
// Nobody may be told to start a node that runs.
func expectVerdict(t testing.TB, who, want string, doctor func() (stdout, stderr string, code int)) {
	t.Helper()
	pattern := regexp.MustCompile(strings.ReplaceAll(want, "…", `.*\n?.*`))
	Await(t, fmt.Sprintf("wait until doctor on %s says %q", who, want), func(ctx context.Context) error {
		out, errOut, code := doctor()
		complaints := slices.DeleteFunc(complaint.FindAllString(out, -1), expectedInLab.MatchString)
		rightCode := (code == 1) == strings.Contains(want, "FAULT")
		falseAlarm := want == healthy && len(complaints) > 0
		wrongAdvice := strings.Contains(out, "  Start ") && !strings.Contains(want, "Start ")
		if !pattern.MatchString(out) || !rightCode || falseAlarm || wrongAdvice {
			t.Logf("not yet on %s: %q", who, complaints)
			return errors.Join(fmt.Errorf("exit code %d:\n%s%s", code, out, errOut), periodic.Sleep(ctx, time.Second))
		}

		if want != healthy {
			t.Logf("doctor on %s: %s", who, out)
		}
		return nil
	})
}

func (n *Node) doctor() (stdout, stderr string, code int) {
	return n.r.Bizra("doctor", "--node", n.Ready.HTTP)
}

func expectHealthy(r *Region) {
	r.t.Helper()
	for _, n := range r.nodes() {
		if n.Running() {
			expectVerdict(r.t, n.Name, healthy, n.doctor)
		}
	}
}

// lab is region a with the voters a-1, a-2 and a-3, of which a-1 leads at first. A drill can also have a "replica", a
// "workstation" and a reader's "login". With "b-1", it is the regions a and b, which have one voter each and mirror
// each other. Each part has a host of its name.
type lab struct {
	*netlab.Network

	t       *testing.T
	region  *Region
	nodes   map[string]*Node
	users   map[string]*user
	agent   *workload.Agent
	record  workload.Record
	calls   int // of the workstation
	repairs []func()
}

func newLab(t *testing.T, parts []string) *lab {
	l := &lab{Network: netlab.NewInCurrentNamespace(t), t: t, nodes: map[string]*Node{}, users: map[string]*user{}}
	names := []string{"a"}
	options := Options{Name: "lab", Flags: []string{"--request-rate", "100000"}} // the test checks every proof
	if slices.Contains(parts, "b-1") {
		names = append(names, "b")
		options.Voters = 1
	}

	regions := newFederation(t, options, names...)
	for _, r := range regions {
		for _, v := range r.Voters {
			l.place(v)
		}
	}
	startAll(regions...)

	l.region = regions[0]
	first := l.nodes["a-1"]
	if l.region.Leader() != first {
		l.operate("region", "transfer-leader", "a-1")
	}
	l.agent = l.region.Agent("builder", &l.record, first)

	if slices.Contains(parts, "replica") {
		dataDir := filepath.Join(l.region.Dir, "replica")
		l.region.CreateReplicaDataDir(dataDir, first, l.region.Operator)
		l.place(l.region.Add(dataDir))
		l.start("replica")
		l.nodes["replica"].AwaitReady()
	}
	if slices.Contains(parts, "workstation") {
		l.addUser("workstation").mustRun("up", "--yes", "--team", inviteWorkstation(l.region, first, "ada"))
		l.checkServes("workstation")
	}
	if slices.Contains(parts, "login") {
		l.addUser("login").mustRun("login", invitationIn(l.operate("invite", "reader")))
	}
	return l
}

func (l *lab) place(n *Node) {
	n.On(l.Host(n.Name))
	l.nodes[n.Name] = n
}

func (l *lab) start(name string) { l.nodes[name].Start("--join", l.nodes["a-2"].Ready.Address) }

func (l *lab) addUser(name string) *user {
	program := l.Host(name).Program(builtPrograms(l.t).bizra) // first, so that the host outlives the user's service
	u := newUser(l.t)
	u.program = program
	u.placePrograms(filepath.Join(u.home, ".bizra", "bin"))
	l.users[name] = u
	return u
}

func (l *lab) operate(args ...string) string { return operateAt(l.region, l.nodes["a-1"], args...) }

// addRepair adds a step to the repair, which ends the fault.
func (l *lab) addRepair(repair func()) { l.repairs = append(l.repairs, repair) }

func (l *lab) limitBandwidth(name, rate string) { l.addRepair(l.Host(name).Limit(rate)) }

// dropInbound drops the packets that a host receives from the given hosts.
func (l *lab) dropInbound(name string, from ...string) {
	for _, other := range from {
		l.addRepair(l.Host(name).Drop(l.Host(other)))
	}
}

// restartBehindNAT restarts a node behind NAT.
func (l *lab) restartBehindNAT(name string) {
	l.nodes[name].Stop()
	l.Host(name).MoveBehindNAT()
	l.place(l.nodes[name])
	l.start(name)
}

// fallBehind lets a node miss some proofs, and starts it behind a slow link.
func (l *lab) fallBehind(name string, proofs int, rate string) {
	const batch = 100
	l.nodes[name].Stop()
	for range proofs / batch {
		sessions := make([]string, batch)
		for i := range sessions {
			sessions[i] = fmt.Sprint("s", l.record.Len()+i)
		}
		if _, err := l.agent.OpenAll(l.t.Context(), sessions); err != nil {
			l.t.Fatal(err)
		}
	}

	l.limitBandwidth(name, rate)
	l.nodes[name].Start()
}

// skewClocks restarts nodes with their clocks ahead. correct sets the clocks right while the nodes run, as NTP does.
func (l *lab) skewClocks(ahead time.Duration, names ...string) (program string, correct func()) {
	wrong := wrongclock.Copy(l.t, builtPrograms(l.t).bizra, ahead)
	for _, name := range names {
		l.nodes[name].Stop()
		l.nodes[name].Use(l.Host(name).Program(wrong.Path))
	}
	for _, name := range names {
		l.nodes[name].Start()
	}

	return wrong.Path, func() {
		for _, name := range names {
			wrong.Set(l.t, l.nodes[name].Process().PID(), 0)
		}
	}
}

// slowDisk delays each sync of a process.
func (l *lab) slowDisk(pid int, delay time.Duration) {
	strace := exec.Command("strace", "-f", "-o", os.DevNull, "-e", "trace=fsync,fdatasync",
		"-e", fmt.Sprint("inject=fsync,fdatasync:delay_enter=", delay.Microseconds()), "-p", fmt.Sprint(pid))
	if err := strace.Start(); err != nil {
		l.t.Fatal(err)
	}

	stop := func() {
		_ = strace.Process.Kill()
		_ = strace.Wait()
	}
	l.t.Cleanup(stop)
	l.addRepair(stop)

	Await(l.t, "wait until strace has attached", func(context.Context) error {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if strings.Contains(string(status), "TracerPid:\t0") {
			return errors.New("it has not")
		}
		return err
	})
}

// call makes a call on the workstation, which must be allowed.
func (l *lab) call() {
	l.calls++
	l.users["workstation"].call(fmt.Sprint("c", l.calls), fmt.Sprint("go test ./p", l.calls))
}

// checkServes checks that a part does its work. A node takes a proof and reads it back, the workstation's calls are
// recorded, and the other region attests.
func (l *lab) checkServes(name string) {
	l.t.Helper()
	if name == "workstation" {
		l.call()
		l.users[name].awaitRecorded(l.nodes["a-2"].Client(), l.calls)
		return
	}

	agent := *l.agent
	if name != "b-1" {
		l.nodes[name].AwaitReady()
		agent.Client = l.nodes[name].Client()
	}
	session := fmt.Sprint("s", l.record.Len())
	acked := mustAck(l.t, &agent, workload.OpenStep("a", session))

	Await(l.t, "wait until "+name+" has a new proof", func(ctx context.Context) error {
		if name != "b-1" {
			_, err := agent.Client.Session(ctx, session)
			return err
		}

		s, err := agent.Client.Status(ctx)
		if err == nil && s.Attestation.Attested <= *acked.Receipt.Index {
			err = fmt.Errorf("only %d entries are attested", s.Attestation.Attested)
		}
		return err
	})
}

// generateLoad sends enough proofs for each voter to measure its disk.
func (l *lab) generateLoad() {
	for range 16 {
		mustAck(l.t, l.agent, workload.OpenStep("a", fmt.Sprint("s", l.record.Len())))
	}
}

func (l *lab) expectDoctor(name, want string) {
	l.t.Helper()
	if u := l.users[name]; u != nil {
		expectVerdict(l.t, name, want, func() (string, string, int) { return u.run("doctor") })
		return
	}
	expectVerdict(l.t, name, want, l.nodes[name].doctor)
}
