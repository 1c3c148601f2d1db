package e2e

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

func recoveryKeyOf(r *Region) string {
	return filepath.Join(filepath.Dir(r.Document), "recovery", r.Name+".key")
}

// restartAt runs the restart on a node's address, with the region's recovery key.
func restartAt(r *Region, address, without string) (said string, code int) {
	out, said, code := r.Bizra("federation", "propose", "--restart-without", without, "--yes", "--operator-key", recoveryKeyOf(r), "--node", address)
	return said + out, code
}

// restartFederation restarts the federation in the regions of some voters, and returns the digest of the new document.
func restartFederation(t *testing.T, without string, voters ...*Node) (digest string) {
	t.Helper()
	for _, voter := range voters {
		said, code := restartAt(voter.r, voter.Socket(), without)
		found := regexp.MustCompile(`--pin ([0-9a-f]{64})`).FindStringSubmatch(said)
		if code != 0 || found == nil || (digest != "" && found[1] != digest) {
			t.Fatalf("the restart on %s ended with %d and said %q, want the digest %q", voter.Name, code, said, digest)
		}
		digest = found[1]
	}
	return digest
}

// newPod returns a container with a volume and an invitation.
func newPod(t *testing.T, invitation string) *user {
	pod := newUser(t)
	pod.env = []string{"BIZRA_INVITATION=" + invitation, "BIZRA_OUTBOX=" + filepath.Join(pod.home, "outbox")}
	return pod
}

// runInPod starts a container's guard, and lets it record one call.
func runInPod(t *testing.T, pod *user, call string) {
	t.Helper()
	g := pod.startGuard(builtPrograms(t).guard)
	g.begin(call, "ls", "allow")
	g.finish(call)
	g.exit(0)
}

func inviteContainers(r *Region, at *Node) string {
	return invitationIn(operateAt(r, at, "invite", "agent", "--name", "bot", "--owner", "shop", "--reusable"))
}

const denyGitStatus = `rules:
  - {name: no-status, deny: {tool: Bash}, when: 'args.command == "git status"'}
`

// Two of four regions are lost. The others restart, and everybody accepts the new document as the guide says.
func TestRestart_ResumesAttestationAndBackups(t *testing.T) {
	t.Parallel()
	a, b, c, d := bootstrapFourRegions(t)
	voter := a.Voters[0]
	replica := addReadReplica(t, a, voter, "reader")

	admin, workstation := newUser(t), newUser(t)
	admin.mustRun("login", "--federation", a.Document, "--operator-key", a.Operator, "--node", voter.Ready.Address)
	workstation.up()
	workstation.mustRun("up", "--team", inviteWorkstation(a, voter, "ada"))
	pod := newPod(t, inviteContainers(a, voter))
	runInPod(t, pod, "before")

	backup := filepath.Join(a.Dir, "backup")
	Await(t, "wait for a complete backup", func(context.Context) error {
		_, _, code := admin.run("ledger", "backup", "--out", backup)
		return errUnless(code == 0)
	})

	c.Voters[0].Kill()
	d.Voters[0].Kill()
	backlog := mustAck(t, a.Agent("planner", &workload.Record{}, voter), workload.OpenStep("a", "backlog")).Receipt
	Await(t, "wait until status counts the entries without a backup", func(context.Context) error {
		out, _, _ := admin.run("status")
		return errUnless(strings.Contains(strings.Join(strings.Fields(out), " "), "2 entries cannot be backed up"))
	})

	// A stolen recovery key is not enough.
	for _, address := range []string{voter.Ready.HTTP, replica.Ready.HTTP, replica.Socket()} {
		if said, code := restartAt(a, address, "c,d"); code == 0 || !strings.Contains(said, "local socket") {
			t.Fatalf("a restart through %s ended with %d and said %q, want a refusal", address, code, said)
		}
	}
	if _, said, _ := admin.run("federation", "propose", "--restart-without", "c,d", "--yes", "--operator-key", recoveryKeyOf(a)); !strings.Contains(said, "local socket") {
		t.Fatalf("a restart through a login said %q, want a refusal", said)
	}

	digest := restartFederation(t, "c,d", voter, b.Voters[0])
	awaitVersion(t, replica, 2)
	bundle := filepath.Join(a.Dir, "backlog.json")
	a.MustBizra("bundle", backlog.Digest, "--wait", "attested", "--out", bundle, "--node", voter.Ready.HTTP)
	if _, said, code := admin.run("verify", bundle); code != 3 || !strings.Contains(said, "restarted") {
		t.Errorf("with the old pin, verify ended with %d and said %q, want a refusal", code, said)
	}

	admin.mustRun("login", "--pin", digest)
	admin.mustRun("ledger", "backup", "--out", backup)
	for _, args := range [][]string{
		{"verify", bundle}, {"ledger", "audit"}, {"ledger", "audit", "--backup", backup},
	} {
		if out, said, code := admin.run(args...); code != 0 || !strings.Contains(out, "restarted without a quorum") {
			t.Errorf("%v ended with %d and printed %q %q, want it to report the restart", args, code, out, said)
		}
	}

	// Workstations and containers keep recording under their last verified rules.
	workstation.call("c1", "go test ./...")
	runInPod(t, pod, "unpinned")
	workstation.awaitRecorded(voter.Client(), 3)

	// With a new invitation, they get later rules too.
	rules := filepath.Join(a.Dir, "rules.yaml")
	check.NoError(t, os.WriteFile(rules, []byte(denyGitStatus), 0o600))
	admin.mustRun("constitution", "apply", rules, "--layer", "region", "--yes", "--operator-key", a.Operator)

	workstation.mustRun("up", "--yes", "--team", invitationIn(admin.mustRun("invite", "workstation", "--name", "ada-2", "--owner", "ada")))
	workstation.awaitHookResponse("no-status")

	pod.env[0] = "BIZRA_INVITATION=" + invitationIn(admin.mustRun("invite", "agent", "--name", "bot", "--reusable"))
	g := pod.startGuard(builtPrograms(t).guard)
	g.begin("pinned", "git status", "deny")
	g.exit(0)
}

// Two of four regions lose their disks. Without one of them, the others can readmit the second with its ledger.
func TestRestart_AllowsReadmission(t *testing.T) {
	t.Parallel()
	a, b, c, d := bootstrapFourRegions(t)
	pod := newPod(t, inviteContainers(c, c.Voters[0]))
	runInPod(t, pod, "before")
	agent := c.Agent("planner", &workload.Record{}, c.Voters...)

	// A region that lacks entries which the others voted for would stay pending after the restart.
	before := mustAck(t, agent, workload.OpenStep("c", "before")).Receipt
	awaitMirrored(t, &before, a, b, d)
	check.Must(agent.Client.Await(t.Context(), before.Digest, outcome.FinalityAttested))

	backup := backUp(c)
	c.Voters[0].Kill()
	d.Voters[0].Kill()
	Await(t, "wait until the preview warns of region c", func(context.Context) error {
		_, said, _ := a.Bizra("federation", "propose", "--restart-without", "d", "--node", a.Voters[0].Socket())
		return errUnless(strings.Contains(said, "WARNING: region c stays"))
	})
	restartFederation(t, "d", a.Voters[0], b.Voters[0])

	restored, _ := restoreFrom(t, c, backup, append(joinFlags(a, b), "--timeout", "1s")...)
	restored.Start(joinFlags(a, b)...)
	restored.AwaitReady()
	restartFederation(t, "d", restored)
	restored.Stop()
	recoveryDrill{t, c, restored, []string{"--yes"}}.mustSucceed()
	restored.Start(joinFlags(a, b)...)

	readmit(t, restored, 3, operatorOf(a), operatorOf(b))
	reopen(c, restored)
	agent.Client = clientOf(t, []*Node{restored})
	awaitFinality(t, agent, workload.OpenStep("c", "after"), Patience, nil)

	document := filepath.Join(restored.DataDir, datadir.FileDocument)
	c.MustBizra("ledger", "audit", "--node", restored.Ready.HTTP, "--federation", document, "--progress-dir", filepath.Join(c.Dir, "audit"))
}

// certifyAlone opens a session in a region that has no others, and waits for its certificate.
func certifyAlone(t *testing.T, agent *workload.Agent, voter *Node) {
	t.Helper()
	receipt := mustAck(t, agent, workload.OpenStep(voter.r.Name, "alone")).Receipt
	voter.r.MustBizra("bundle", receipt.Digest, "--wait", "attested", "--node", voter.Ready.HTTP)
}

// Two regions cannot readmit one of them. Each continues alone.
func TestRestart_LetsRecoveredRegionContinueAlone(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b")
	a, b := f[0], f[1]
	agent := a.Agent("planner", &workload.Record{}, a.Voters...)
	awaitFinality(t, agent, workload.OpenStep("a", "before"), Patience, nil)

	backup := backUp(a)
	a.Voters[0].Kill()
	restored, _ := restoreFrom(t, a, backup, "--timeout", "1s")
	restored.Start()
	restored.AwaitReady()
	restartFederation(t, "b", restored)
	restartFederation(t, "a", b.Voters[0])

	restored.Stop()
	recoveryDrill{t, a, restored, []string{"--yes"}}.mustSucceed()
	restored.Start()
	reopen(a, restored)

	agent.Client = clientOf(t, []*Node{restored})
	certifyAlone(t, agent, restored)
	certifyAlone(t, b.Agent("buyer", &workload.Record{}, b.Voters...), b.Voters[0])
	a.MustBizra("ledger", "backup", "--node", restored.Ready.HTTP, "--out", backup, "--federation", filepath.Join(restored.DataDir, datadir.FileDocument))
}

// A container needs no new secret after a recovery, and submits what it has queued.
func TestRecovery_KeepsReusableInvitations(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	voter := r.Voters[0]
	invitation := inviteContainers(r, voter)
	certifyAlone(t, r.Agent("planner", &workload.Record{}, voter), voter)
	backup := backUp(r)

	// The backup lacks the container's own grant.
	pod := newPod(t, invitation)
	g := pod.startGuard(builtPrograms(t).guard)
	g.begin("lost", "ls", "allow")
	g.finish("lost")
	awaitCalls(t, voter.Client(), 1)
	voter.Kill()
	g.begin("queued", "ls", "allow")
	g.finish("queued")

	restored, _ := restoreFrom(t, r, backup)
	restored.Ready = voter.Ready // it takes the lost voter's addresses
	restored.Start()
	reopen(r, restored)

	awaitCalls(t, restored.Client(), 1)
	g.exit(0)
	runInPod(t, newPod(t, invitation), "new")
	awaitCalls(t, restored.Client(), 2)
}
