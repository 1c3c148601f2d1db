package e2e

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/sdk/go/client"
)

// operateAt runs a command as the region's operator, and returns what it prints.
func operateAt(r *Region, at *Node, args ...string) string {
	return r.MustBizra(append(args, "--node", at.Ready.HTTP, "--operator-key", r.Operator)...)
}

func invitationIn(printed string) string { return regexp.MustCompile(`bz1\S+`).FindString(printed) }

// inviteWorkstation returns a new invitation for a workstation.
func inviteWorkstation(r *Region, at *Node, name string, flags ...string) string {
	return invitationIn(operateAt(r, at, append([]string{"invite", "workstation", "--name", name}, flags...)...))
}

// sdkCall makes a call of an agent that is not an agent CLI. It returns the reason if the call may not run.
func (u *user) sdkCall(agent, tool string) string {
	u.t.Helper()
	home, err := homedir.Open(filepath.Join(u.home, ".bizra"))
	if err != nil {
		u.t.Fatal(err)
	}

	input, err := policy.ParseInput([]byte("{}")) // what the SDKs send for a tool without arguments
	if err != nil {
		u.t.Fatal(err)
	}

	call := &policy.Call{Agent: agent, Session: agent, ID: "1", Tool: tool, Input: input, Dir: u.home}
	g := govern.New(home)
	if d := g.Before(u.t.Context(), call); d.Message() != "" {
		return d.Message()
	}
	if err := g.After(u.t.Context(), call, govern.Result{}); err != nil {
		u.t.Fatal(err)
	}
	return ""
}

// TestWorkstation_RegistersNonCLIAgents records calls of agents that are not agent CLIs, in a team's region.
func TestWorkstation_RegistersNonCLIAgents(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	voter, u := r.Voters[0], newUser(t)
	u.up()
	if reason := u.sdkCall("early", "get_weather"); reason != "" {
		t.Fatalf("the call was denied, want it allowed: %s", reason)
	}
	if _, said, code := u.run("up", "--team", inviteWorkstation(r, voter, "ada")); code != 0 || !strings.Contains(said, "Existing memories") {
		t.Fatalf("bizra up --team: exit %d, want 0 and where the memories stay:\n%s", code, said)
	}
	if reason := u.sdkCall("planner", "get_weather"); reason != "" {
		t.Fatalf("a new agent's first call was denied, want it allowed: %s", reason)
	}
	u.awaitRecorded(voter.Client(), 1)

	voter.Stop()
	if reason := u.sdkCall("offline", "get_weather"); reason != "" {
		t.Fatalf("without a region, a new agent's call was denied, want it allowed: %s", reason)
	}
	voter.Start()
	u.awaitRecorded(voter.Client(), 2)
}

// TestWorkstation_UsesAnyVoter loses each voter in turn.
func TestWorkstation_UsesAnyVoter(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	u := newUser(t)
	u.mustRun("up", "--yes", "--team", inviteWorkstation(r, r.Voters[0], "ada"))
	for i, down := range r.Voters {
		down.Kill()
		u.call(fmt.Sprint("c", i), "go test ./...")
		u.awaitRecorded(r.Others(down)[0].Client(), i+1)
		if i == 0 { // a command with several multiaddrs skips the first, too
			key := filepath.Join(u.home, ".bizra", "keys", "ada.claude-code.key")
			r.MustBizra("submit", "--node", down.Ready.Address+","+r.Voters[1].Ready.Address, "--key", key, "--sign-only", writePayload(t, r))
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

// TestWorkstation_FollowsVoterChanges keeps a workstation while the only voter is replaced, moves, and is restored from
// a backup.
func TestWorkstation_FollowsVoterChanges(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	first := r.Voters[0]
	u := newUser(t)
	u.up()
	u.mustRun("up", "--team", inviteWorkstation(r, first, "ada"))
	u.call("c1", "go test ./...")
	u.awaitRecorded(first.Client(), 1)

	// The removed voter runs for another minute. The workstation must leave it by itself.
	second := replaceVoter(t, r, first, first, r.Operator, "a-2")
	_, id, _ := strings.Cut(second.Ready.Address, "/p2p/")
	Await(t, "wait until the workstation uses the new voter", func(ctx context.Context) error {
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
	u.mustRun("down", "--yes")
	u.up()
	u.call("c2", "go vet ./...")
	u.awaitRecorded(second.Client(), 2)

	second.Stop()
	u.call("c3", "go build ./...")
	if _, said, code := u.run("up", "--no-team"); code != 2 || !strings.Contains(said, "would never receive these records") {
		t.Fatalf("with waiting records, bizra up --no-team ends with %d: %s", code, said)
	}
	if out := u.mustRun("status"); !strings.Contains(out, "run `bizra up --team ADDRESS`") {
		t.Errorf("without a voter, bizra status prints\n%s", out)
	}
	namesake := Bootstrap(t, Options{Voters: 1})
	if _, said, code := u.run("up", "--team", namesake.Voters[0].Ready.Address); code != 1 || !strings.Contains(said, "different ledger with the same name") {
		t.Errorf("with another region of the same name, bizra up --team ends with %d: %s", code, said)
	}
	rejoin := func(n *Node, calls int) {
		t.Helper()
		n.Start()
		n.AwaitReady()
		if out := u.mustRun("up", "--team", n.Ready.Address); !strings.Contains(out, "sent to region a of a, as ada\n") {
			t.Errorf("with a new address, bizra up --team prints %s", out)
		}
		u.awaitRecorded(n.Client(), calls)
	}
	second.Ready.Address = "" // it takes other ports
	rejoin(second, 3)

	// The backup has the first call. The two after it are lost with the disk, and the waiting one must arrive.
	second.Kill()
	u.call("c4", "make lint")
	dataDir := filepath.Join(r.Dir, "a-3")
	restored := r.Add(dataDir)
	recoveryDrill{t, r, restored, []string{"--yes", "--backup", backup}}.mustSucceed()
	restored.Start()
	reopen(r, restored)
	restored.Stop()
	rejoin(restored, 2)
	newcomer := newUser(t) // its first document is not the region's first
	newcomer.mustRun("up", "--yes", "--team", inviteWorkstation(r, restored, "bob"))

	// With a line and the user's consent, waiting records go to another ledger.
	restored.Kill()
	u.call("c5", "make test")
	change := []string{"up", "--team", inviteWorkstation(namesake, namesake.Voters[0], "ada")}
	if _, said, code := u.run(change...); code != 2 || !strings.Contains(said, "would never receive these records") {
		t.Fatalf("with a line and waiting records, bizra up --team ends with %d: %s", code, said)
	}
	u.mustRun(append(change, "--yes")...)
	u.awaitRecorded(namesake.Voters[0].Client(), 1)
	if s := u.status(); s.Refused != 0 {
		t.Errorf("the workstation has given up records: %+v", s)
	}
}

// TestWorkstation_KeepsConstitutionOffline: the constitution from joining must not replace a later one while the region
// is down.
func TestWorkstation_KeepsConstitutionOffline(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1, Federation: []string{"--open-registration"}})
	u := newUser(t)
	u.up()
	if _, said, code := u.run("up", "--team", r.Voters[0].Ready.Address); code != 2 {
		t.Fatalf("bizra up --team with only an address: exit %d, want 2 even with open registration: %s", code, said)
	}
	u.mustRun("up", "--team", inviteWorkstation(r, r.Voters[0], "ada"))
	u.call("c1", "go test ./...")
	u.awaitRecorded(r.Voters[0].Client(), 1) // the hooks have the region's constitution now
	r.Voters[0].Kill()
	c := Client(t, []string{"unix://" + filepath.Join(u.home, ".bizra", "node.sock")}, func(c *client.Config) {
		c.RetriesMax = -1
	})
	if p, err := c.Policy(t.Context()); err == nil {
		t.Errorf("the service presents version %d as the region's constitution", p.Document)
	}
	if answer := u.runHook("PreToolUse", "c2", "rm -rf /usr/lib"); !strings.Contains(answer, `"deny"`) {
		t.Errorf("deleting the system is answered %s, want a denial", answer)
	}
}

// TestWorkstation_ExportsCallsOverOTLP sends the calls of a developer's agents to a receiver of OpenTelemetry logs.
func TestWorkstation_ExportsCallsOverOTLP(t *testing.T) {
	t.Parallel()
	got := make(chan string, 100)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		z, err := gzip.NewReader(r.Body)
		if err != nil || r.Header.Get("Authorization") != "Bearer s3cret" {
			t.Errorf("request with %v: %v; want the token and gzip", r.Header, err)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}

		text, err := io.ReadAll(z)
		if err != nil {
			t.Error(err)
		}

		got <- string(text)
	}))
	defer receiver.Close()

	u := newUser(t)
	u.up()
	u.call("c1", "go test ./shop")
	u.env = []string{"OTEL_EXPORTER_OTLP_HEADERS=authorization=Bearer%20s3cret"}
	if out := u.mustRun("hook", "export", receiver.URL); !strings.Contains(out, "calls are sent to "+receiver.URL) {
		t.Errorf("bizra hook export prints %s", out)
	}

	u.env = nil
	for _, command := range []string{"go test ./shop", "go vet ./shop"} { // the service was restarted before the first one was sent
		for found := false; !found; {
			select {
			case text := <-got:
				found = strings.Contains(text, command) && strings.Contains(text, u.home)
			case <-time.After(Patience):
				t.Fatalf("%q was not sent within %v", command, Patience)
			}
		}
		u.call("c2", "go vet ./shop")
	}

	if out := u.mustRun("hook", "export", "off"); !strings.HasPrefix(out, "off") {
		t.Errorf("bizra hook export off prints %s", out)
	}
}
