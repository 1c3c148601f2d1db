package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

// operator is an operator's key, and a node of the operator's region.
type operator struct {
	node *Node
	key  string
}

func operatorOf(r *Region) operator { return operator{r.Voters[0], r.Operator} }

// adoptDocument is [proposeAndApprove], and waits until the operators' regions use the document.
func adoptDocument(t *testing.T, r *Region, change []string, operators ...operator) {
	t.Helper()
	version := proposeAndApprove(t, r, change, operators...)
	for _, o := range operators {
		awaitVersion(t, o.node, version)
	}
}

// proposeAndApprove lets the first operator run `bizra federation propose` with the flags in change, and the others
// approve that. It returns the version of the document.
func proposeAndApprove(t *testing.T, r *Region, change []string, operators ...operator) (version int64) {
	t.Helper()
	proposer := operators[0]
	before, err := proposer.node.Client().FederationStatus(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	command := []string{"federation", "propose", "--yes", "--operator-key", proposer.key, "--node", proposer.node.Ready.HTTP}
	_, rest, _ := strings.Cut(r.MustBizra(append(command, change...)...), "bizra federation approve ")
	digest, _, _ := strings.Cut(rest, " ")
	approveDigest(t, r, digest, operators[1:]...)
	return before.Version + 1
}

func removalFlags(region string) []string {
	return []string{"--remove-region", region, "--allow-lower-tolerance"}
}

// awaitProposal returns the digest of the only proposed or requested document that a node knows.
func awaitProposal(t *testing.T, n *Node) (digest string) {
	t.Helper()
	Await(t, "wait for a proposed document on "+n.Name, func(ctx context.Context) error {
		status, err := n.Stale().FederationStatus(ctx)
		if err != nil {
			return err
		}
		if len(status.Proposals) != 1 {
			return fmt.Errorf("the proposals are %+v", status.Proposals)
		}

		digest = status.Proposals[0].Digest
		return nil
	})
	return digest
}

func approveDigest(t *testing.T, r *Region, digest string, operators ...operator) {
	t.Helper()
	for _, o := range operators {
		Await(t, "approve the document on "+o.node.Name, func(context.Context) error {
			out, errOut, code := r.Bizra("federation", "approve", digest[:8], "--yes", "--allow-lower-tolerance", "--operator-key", o.key, "--node", o.node.Ready.HTTP)
			if code != 0 {
				return fmt.Errorf("exit code %d: %s%s", code, out, errOut)
			}
			return nil
		})
	}
}

// addRegion lets a region invite and accept a new one. It returns the new operator.
func addRegion(t *testing.T, r *Region, name string, approvers ...operator) (added operator) {
	t.Helper()
	asInviter := []string{"--json", "--operator-key", r.Operator, "--node", r.Voters[0].Ready.HTTP}
	var printed struct{ Name, Code, Digest string }
	if err := json.Unmarshal([]byte(r.MustBizra(append([]string{"invite", "region"}, asInviter...)...)), &printed); err != nil {
		t.Fatal(err)
	}

	added.key, _ = r.Key("operator-of-" + name)
	added.node = r.Add(filepath.Join(t.TempDir(), "new-"+name))
	added.node.StartUnready("--init", name, "--join", printed.Code)
	line := filepath.Join(added.node.DataDir, "first-login")
	Await(t, "wait for the line of "+name, func(context.Context) error {
		_, err := os.Stat(line)
		return err
	})

	ctx, cancel := context.WithTimeout(t.Context(), 2*Patience)
	defer cancel()
	login := exec.CommandContext(ctx, r.binary, "login", line, "--operator-key", added.key)
	login.Env = append(os.Environ(), "BIZRA_HOME="+t.TempDir())
	accept := exec.CommandContext(ctx, r.binary, append([]string{"access", "accept", printed.Name, "--yes"}, asInviter...)...)
	login.Stderr, accept.Stderr = t.Output(), t.Output()
	out, err := accept.StdoutPipe()
	if err := errors.Join(err, login.Start(), accept.Start(), json.NewDecoder(out).Decode(&printed)); err != nil {
		t.Fatalf("propose %s: %v", name, err)
	}

	approveDigest(t, r, printed.Digest, approvers...)
	if err := errors.Join(accept.Wait(), login.Wait()); err != nil {
		t.Fatalf("accept %s, and log in there: %v", name, err)
	}

	added.node.AwaitListening()
	return added
}

// TestFederation_RegionsJoinAndLeave: a region joins a federation of three, and its votes count at once. Then another
// region leaves, and later returns with a new ledger.
func TestFederation_RegionsJoinAndLeave(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1, Federation: []string{"--open-registration"}}, "a", "b", "c")
	a := f[0]
	b := f[1]
	c := f[2]
	var record workload.Record
	agent := a.Agent("planner", &record, a.Voters...)
	awaitFinality(t, agent, workload.OpenStep("a", "before"), Patience, nil)

	began := time.Now()
	d := addRegion(t, a, "d", operatorOf(b))
	c.Voters[0].Stop() // now a certificate needs the new region's vote
	awaitFinality(t, agent, workload.OpenStep("a", "with-d"), Patience, nil)
	logRecoveryTime(t, "A region joins, and a certificate has its vote", time.Since(began))

	began = time.Now()
	adoptDocument(t, a, removalFlags("c"), operatorOf(a), operatorOf(b), d)
	awaitFinality(t, agent, workload.OpenStep("a", "without-c"), Patience, nil)
	logRecoveryTime(t, "A lost region is removed, and the others attest without it", time.Since(began))
	began = time.Now()

	addRegion(t, a, "c", d)
	b.Voters[0].Stop()
	awaitFinality(t, agent, workload.OpenStep("a", "with-c"), Patience, nil)
	logRecoveryTime(t, "It returns with new keys, and a certificate has its vote", time.Since(began))
}

// TestFederation_AddsSecondRegion: a region that was alone adds another one to its federation, and later removes it.
func TestFederation_AddsSecondRegion(t *testing.T) {
	t.Parallel()
	a := Bootstrap(t, Options{Name: "a", Voters: 1, Federation: []string{"--open-registration"}})
	var record workload.Record
	agent := a.Agent("planner", &record, a.Voters...)
	b := addRegion(t, a, "b")
	awaitFinality(t, agent, workload.OpenStep("a", "with-b"), Patience, nil)

	proposeAndApprove(t, a, removalFlags("b"), operatorOf(a), b)
	awaitVersion(t, a.Voters[0], 3)
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	policy, err := agent.Client.Policy(ctx)
	if err != nil {
		t.Fatal(err)
	}
	token, err := wire.KeyToken(agent.Signer.Key, policy.Federation+"/"+policy.Region, time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := agent.Client.WithToken(token).Bundle(ctx, mustAck(t, agent, workload.OpenStep("a", "alone")).Receipt.Digest, true); err != nil {
		t.Errorf("alone again, the region attests nothing: %v", err)
	}
}

// TestFederation_RegionLeavesWhileAnotherIsDown: of five regions, one is down permanently, and another one leaves. The
// other three continue, and remove the first.
func TestFederation_RegionLeavesWhileAnotherIsDown(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1, Federation: []string{"--open-registration"}}, "a", "b", "c", "d", "e")
	a := f[0]
	var record workload.Record
	agent := a.Agent("planner", &record, a.Voters...)
	awaitFinality(t, agent, workload.OpenStep("a", "before"), Patience, nil)
	f[4].Voters[0].Kill()
	operators := []operator{operatorOf(a), operatorOf(f[1]), operatorOf(f[2])}

	proposeAndApprove(t, a, removalFlags("d"), append(operators, operatorOf(f[3]))...)
	for _, o := range operators {
		awaitVersion(t, o.node, 2)
	}

	awaitFinality(t, agent, workload.OpenStep("a", "without-d"), Patience, nil)
	f[3].Voters[0].Kill()
	adoptDocument(t, a, removalFlags("e"), operators...)
	awaitFinality(t, agent, workload.OpenStep("a", "without-e"), Patience, nil)
}

func TestRemoval_NeedsFlagToLowerTolerance(t *testing.T) {
	t.Parallel()
	a, b, _, _ := bootstrapFourRegions(t)
	wantRefusal := func(r *Region, args ...string) {
		t.Helper()
		Await(t, "wait until "+r.Name+" refuses", func(context.Context) error {
			_, said, code := r.Bizra(append(args, "--yes", "--operator-key", r.Operator, "--node", r.Voters[0].Ready.HTTP)...)
			if code == 0 {
				t.Fatalf("bizra %s succeeded without the flag", args)
			}
			return errUnless(code == 2 && strings.Contains(said, "--allow-lower-tolerance"))
		})
	}

	wantRefusal(a, "federation", "propose", "--remove-region", "d")
	proposeAndApprove(t, a, removalFlags("d"), operatorOf(a))
	wantRefusal(b, "federation", "approve", awaitProposal(t, b.Voters[0]))
}
