package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/test/kit/workload"
)

// registerLaptop runs the command that `bizra join` has printed, as an operator would.
func registerLaptop(t *testing.T, r *Region, at *Node, printed string) {
	t.Helper()
	command := regexp.MustCompile(`(?s)bizra agent register.*?\n\n`).FindString(printed)
	if command == "" {
		t.Fatalf("bizra join prints no command for the operator: %s", printed)
	}
	r.MustBizra(strings.Fields(strings.NewReplacer("\\\n", " ", "FILE", r.Operator, "URL", at.Ready.HTTP).Replace(command))[1:]...)
}

// sdkCall makes a call of an agent that is not an agent CLI. It returns the reason if the call may not run.
func (u *user) sdkCall(agent, tool string) string {
	u.t.Helper()
	g, err := govern.Open(filepath.Join(u.home, ".bizra"))
	if err != nil {
		u.t.Fatal(err)
	}

	call := &govern.Call{Agent: agent, Session: agent, ID: "1", Tool: tool, Folder: u.home}
	if d := g.Before(u.t.Context(), call); d.Reason != "" {
		return d.Reason
	}
	if err := g.After(u.t.Context(), call, govern.Result{}); err != nil {
		u.t.Fatal(err)
	}
	return ""
}

// TestLaptopRegistersTheAgentOfAnotherIntegration records calls of agents that are not agent CLIs, in a team's region.
func TestLaptopRegistersTheAgentOfAnotherIntegration(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	voter, u := r.Voters[0], newUser(t)
	u.up()
	if reason := u.sdkCall("early", "weather"); reason != "" {
		t.Fatalf("the call was denied, want it allowed: %s", reason)
	}
	out, said, _ := u.run("join", voter.Ready.Address)
	if !strings.Contains(out, ".early=") || !strings.Contains(said, "Earlier memories") {
		t.Errorf("bizra join must name the agent that worked before, and say where its memories stay:\n%s%s", said, out)
	}
	registerLaptop(t, r, voter, out)

	// A call runs if the region does not answer in time, and is then recorded after the registration.
	ran := 0
	awaitAnswer := func(denied bool) {
		Await(t, fmt.Sprint("wait until the new agent's denial is ", denied), func(context.Context) error {
			reason := u.sdkCall("planner", "weather")
			if reason == "" {
				ran++
			}
			if (reason != "") != denied {
				return fmt.Errorf("its call gets the answer %q", reason)
			}
			return nil
		})
	}
	awaitAnswer(true)
	registerLaptop(t, r, voter, u.must("join"))
	awaitAnswer(false)
	u.awaitRecorded(voter.Client(), ran)
}

// TestLaptopUsesAnyVoter joins through a member, and then loses that member and each voter in turn.
func TestLaptopUsesAnyVoter(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	member := join(t, r, r.Voters[0], "a-4")
	u := newUser(t)
	u.up()
	registerLaptop(t, r, r.Voters[0], u.must("join", member.Ready.Address))
	member.Kill()
	for i, down := range r.Voters {
		down.Kill()
		u.call(fmt.Sprint("c", i), "go test ./...")
		u.awaitRecorded(r.Others(down)[0].Client(), i+1)
		if i == 0 { // a command with several multiaddrs skips the first, too
			r.MustBizra("submit", "--node", down.Ready.Address+","+r.Voters[1].Ready.Address, "--key", r.Operator, "--sign-only", writePayload(t, r))
		}
		down.Start()
		down.AwaitReady()
	}
}

func writePayload(t *testing.T, r *Region) string {
	t.Helper()
	path := filepath.Join(r.Dir, "payload.json")
	if err := os.WriteFile(path, []byte(`{"action":"session.open","data":{"session":"s"}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func documentDigest(t *testing.T, r *Region) string {
	t.Helper()
	text, err := os.ReadFile(r.Document)
	if err != nil {
		t.Fatal(err)
	}
	d, err := federation.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%x", d.Digest())
}

// TestLaptopFollowsItsRegion keeps a laptop while the only voter is replaced, moves, and is restored from a backup.
func TestLaptopFollowsItsRegion(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	first := r.Voters[0]
	u := newUser(t)
	u.up()
	if _, said, code := u.run("join", first.Ready.Address, "--pin", strings.Repeat("0", 64)); code != 1 || !strings.Contains(said, "pin") {
		t.Errorf("with a wrong pin, bizra join ends with %d: %s", code, said)
	}
	registerLaptop(t, r, first, u.must("join", first.Ready.Address))
	u.call("c1", "go test ./...")
	u.awaitRecorded(first.Client(), 1)

	// The removed voter keeps running. The laptop must leave it by itself.
	second := join(t, r, first, "a-2")
	_, id, _ := strings.Cut(second.Ready.Address, "/p2p/")
	r.MustBizra("region", "replace", first.Name, "--name", "a-2", "--node-key", id, "--operator-key", r.Operator, "--node", first.Ready.HTTP)
	Await(t, "wait until the laptop uses the new voter", func(ctx context.Context) error {
		s, err := u.client().Status(ctx)
		if err == nil && (s.PeerID != id || len(s.Voters) != 1 || !s.Ready) {
			err = fmt.Errorf("it uses %s, with the voters %+v", s.PeerID, s.Voters)
		}
		return err
	})
	first.Kill()
	backup := filepath.Join(r.Dir, "backup")
	Await(t, "wait for a complete backup", func(context.Context) error {
		if out, said, code := r.Bizra("ledger", "backup", "--node", second.Ready.HTTP, "--out", backup); code != 0 || strings.Contains(out+said, "not in the backup") {
			return errors.New(out + said)
		}
		return nil
	})
	u.must("down")
	u.up()
	u.call("c2", "go vet ./...")
	u.awaitRecorded(second.Client(), 2)

	second.Stop()
	u.call("c3", "go build ./...")
	if _, said, code := u.run("join", "--leave"); code != 2 || !strings.Contains(said, "would never get these records") {
		t.Fatalf("with waiting records, bizra join --leave ends with %d: %s", code, said)
	}
	if out := u.must("status"); !strings.Contains(out, "run `bizra join ADDRESS`") {
		t.Errorf("without a voter, bizra status prints\n%s", out)
	}
	if out := u.must("join"); strings.Contains(out, "agent register") {
		t.Errorf("without a voter, bizra join asks to register agents again:\n%s", out)
	}
	namesake := Bootstrap(t, Options{Voters: 1})
	if _, said, code := u.run("join", namesake.Voters[0].Ready.Address); code != 1 || !strings.Contains(said, "another ledger of the same name") {
		t.Errorf("with another region of the same name, bizra join ends with %d: %s", code, said)
	}
	rejoin := func(n *Node, calls int) {
		t.Helper()
		n.Start()
		n.AwaitReady()
		if out := u.must("join", n.Ready.Address); !strings.HasPrefix(out, "new records go to region a of a\n") {
			t.Errorf("with a new address, bizra join prints %s", out)
		}
		u.awaitRecorded(n.Client(), calls)
	}
	second.Ready.Address = "" // it takes other ports
	rejoin(second, 3)

	// The backup has the first call. The two after it are lost with the disk, and the waiting one must arrive.
	second.Kill()
	u.call("c4", "make lint")
	home := filepath.Join(r.Dir, "a-3")
	r.MustBizra("ledger", "restore", backup, "--data-dir", home, "--operator-key", r.Operator)
	restored := r.Add(home)
	recovery{t, r, restored, []string{"--yes", "--backup", backup}}.done()
	rejoin(restored, 2)
	newcomer := newUser(t) // its first document is not the region's first
	newcomer.up()
	newcomer.must("join", restored.Ready.Address)

	// With a pin and the user's consent, waiting records go to another ledger.
	restored.Kill()
	u.call("c5", "make test")
	change := []string{"join", namesake.Voters[0].Ready.Address, "--pin", documentDigest(t, namesake)}
	if _, said, code := u.run(change...); code != 2 || !strings.Contains(said, "would never get these records") {
		t.Fatalf("with a pin and waiting records, bizra join ends with %d: %s", code, said)
	}
	registerLaptop(t, namesake, namesake.Voters[0], u.must(append(change, "--yes")...))
	u.awaitRecorded(namesake.Voters[0].Client(), 1)
	if s := u.status(); s.Refused != 0 {
		t.Errorf("the laptop has given up records: %+v", s)
	}
}

// TestOfflineLaptopKeepsItsConstitution: the constitution from joining must not replace a later one while the region is
// down.
func TestOfflineLaptopKeepsItsConstitution(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1, Federation: []string{"--open-registration"}})
	u := newUser(t)
	u.up()
	u.must("join", r.Voters[0].Ready.Address)
	u.call("c1", "go test ./...")
	u.awaitRecorded(r.Voters[0].Client(), 1) // the hooks have the region's constitution now
	r.Voters[0].Kill()
	c := Client(t, []string{"unix://" + filepath.Join(u.home, ".bizra", "node.sock")}, func(c *client.Config) {
		c.RetriesMax = -1
	})
	if p, err := c.Policy(t.Context()); err == nil {
		t.Errorf("the service presents version %d as the region's constitution", p.Document)
	}
	if answer := u.event("PreToolUse", "c2", "rm -rf /usr/lib"); !strings.Contains(answer, `"deny"`) {
		t.Errorf("deleting the system is answered %s, want a denial", answer)
	}
}

// TestMemberFollowsItsRegion does what the runbook says for a member, after all voters were replaced while it was off,
// and after they moved.
func TestMemberFollowsItsRegion(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	first := r.Voters[0]
	member := join(t, r, first, "member")
	member.Stop()
	second := join(t, r, first, "a-2")
	_, id, _ := strings.Cut(second.Ready.Address, "/p2p/")
	r.MustBizra("region", "replace", first.Name, "--name", "a-2", "--node-key", id, "--operator-key", r.Operator, "--node", first.Ready.HTTP)
	Await(t, "wait until the new voter is the only one", func(ctx context.Context) error {
		s, err := second.Status(ctx)
		if err == nil && (s.Role == client.RoleMember || len(s.Voters) != 1 || !s.Ready) {
			err = fmt.Errorf("the voters are %+v", s.Voters)
		}
		return err
	})

	first.Kill()
	for _, name := range []string{"replaced", "moved"} {
		member.Start("--join", second.Ready.Address)
		member.AwaitReady()
		mustAck(t, r.Agent(name, &workload.Record{}, member), workload.OpenStep(r.Name, name))
		member.Stop()
		second.Stop()
		second.Ready.Address = "" // it takes other ports
		second.Start()
	}
}
