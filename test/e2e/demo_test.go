package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/test/kit/workload"
)

// `make demo` sets these flags.
var (
	narrate      = flag.Bool("narrate", false, "print what TestDemo does")
	showCommands = flag.Bool("v", false, "print every command and its output")
)

var temporaryPath = regexp.MustCompile(`/\S*/TestDemo\d+/\d+/`)

const refusedExit = 3 // exit code of bizra if a proof is refused or a bundle is not valid

// TestDemo shows the three main uses: it submits signed proofs to a federation of twelve processes, joins a node by
// multiaddr, and runs a small simulation. It also kills a leader and catches a Byzantine region. `make demo` prints its
// steps. The test is not parallel, for small machines.
func TestDemo(t *testing.T) { newDemo(t).run() }

type demo struct {
	t          *testing.T
	a, b, c, d *Region
	record     workload.Record // of region a
	agent      *workload.Agent // registered in region a
	bundles    []string        // files
}

func newDemo(t *testing.T) *demo {
	f := newFederation(t, Options{Name: "demo"}, "a", "b", "c", "d")
	return &demo{t: t, a: f[0], b: f[1], c: f[2], d: f[3]}
}

func (d *demo) run() {
	began := time.Now()
	for i, s := range []struct {
		title string
		do    func()
	}{
		{"Start four regions with three voters each (12 processes)", d.start},
		{"Register an agent in region a and submit signed proofs", d.submitProofs},
		{"Submit a tool call and see the result of each gate", d.passGates},
		{"Join region a with only a multiaddr", d.join},
		{"Kill the leader of region a under load", d.killLeader},
		{"Attack each gate", d.submitBadProofs},
		{"Wait for the other regions to replay and cosign region a's ledger", d.awaitAttested},
		{"Turn region d Byzantine: sign a conflicting checkpoint with stolen keys", d.equivocate},
		{"Continue without region d", d.continueWithoutByzantineRegion},
		{"Readmit region d with new keys", d.readmit},
		{"Stop all nodes and audit their disks", d.checkDisks},
		{"Verify a proof offline, using only the federation document", d.verifyOffline},
		{"Simulate 100 nodes with a leader crash and a Byzantine region", d.simulate},
	} {
		printNarration("\n%d. %s  [%s]", i+1, s.title, since(began))
		s.do()
		if d.t.Failed() {
			d.t.Fatalf("step %d failed: %s; `make demo DEMO_FLAGS=-v` shows the commands and the nodes' logs",
				i+1, s.title)
		}
	}
	printNarration(`
Done in %s. No acknowledged proof was lost, and the Byzantine region was caught.
Here, one machine ran all four regions. In production, independent parties must run them.

Try next
   make install               # add the binaries to your PATH
   bizra dev --traffic        # start a local federation, with a web UI at http://127.0.0.1:8420
   bizra-sim --nodes 10000    # run the full simulation (about 2 minutes and 5 GiB)
   make demo DEMO_FLAGS=-v    # run this demo again and show each command`, since(began))
}

func printNarration(format string, args ...any) {
	if *narrate {
		fmt.Fprintf(os.Stdout, format+"\n", args...)
	}
}

// printVerbose prints a command or its output, if -v is set.
func printVerbose(text string) {
	for line := range strings.Lines(text) {
		if *showCommands {
			fmt.Fprintf(os.Stdout, "     %.200s\n", strings.TrimSpace(temporaryPath.ReplaceAllString(line, "")))
		}
	}
}

// inputShown returns the input of a command as a shell's here-document.
func inputShown(input string) string {
	if input == "" {
		return ""
	}
	return "<<EOF\n" + strings.TrimSpace(input) + "\nEOF\n"
}

func since(t time.Time) string { return fmt.Sprintf("%.1f s", time.Since(t).Seconds()) }

func (d *demo) path(name string) string { return filepath.Join(d.a.Dir, name) }

// honestVoters returns the voters of the regions that do not lie.
func (d *demo) honestVoters() []*Node { return slices.Concat(d.a.Voters, d.b.Voters, d.c.Voters) }

// submit submits proofs to a node on the command line, with the agent's key. The exit code must be the given one.
func (d *demo) submit(code int, to *Node, input string, flags ...string) (stdout, stderr string) {
	d.t.Helper()
	args := append([]string{"submit", "--node", to.Ready.HTTP, "--key", d.path("builder.key"), "--agent-id", "builder"}, flags...)
	stdout, stderr, exited := Run(d.t, input, builtPrograms(d.t).bizra, args...)
	if exited != code {
		d.t.Fatalf("bizra %s: exit code %d, want %d\n%s%s", args, exited, code, stdout, stderr)
	}
	return stdout, stderr
}

func openPayload(session string) string {
	return fmt.Sprintf(`{"action":"session.open","data":{"session":%q}}`+"\n", session)
}

// decodeReceipts decodes the output of `bizra submit`.
func (d *demo) decodeReceipts(stdout, _ string) (list []outcome.Receipt) {
	for line := range strings.Lines(stdout) {
		list = append(list, outcome.Receipt{})
		if err := json.Unmarshal([]byte(line), &list[len(list)-1]); err != nil {
			d.t.Fatalf("the receipt %s: %v", line, err)
		}
	}
	return list
}

// attest opens a session and waits until other regions have attested it. It returns the receipt, and how long that
// took.
func (d *demo) attest(r *Region, session string) (_ outcome.Receipt, took string) {
	d.t.Helper()
	began := time.Now()
	receipt := d.decodeReceipts(d.submit(0, r.Voters[len(r.Voters)/2], openPayload(session), "--wait", "attested"))[0]
	if receipt.Finality != outcome.FinalityAttested {
		d.t.Fatalf("the receipt is %+v, want an attested one", receipt)
	}
	return receipt, since(began)
}

func (d *demo) start() {
	began := time.Now()
	startAll(d.a, d.b, d.c, d.d)
	printNarration("   Ready in %s. Each region elected a leader and connected to the others.", since(began))
}

func (d *demo) submitProofs() {
	d.agent = d.a.Agent("builder", &d.record, d.a.Voters...)
	signed, _ := d.submit(0, d.a.Voters[0], openPayload("s-1")+openPayload("s-2")+openPayload("s-3"), "--sign-only")
	first, again := d.decodeReceipts(d.submit(0, d.a.Voters[1], signed)), d.decodeReceipts(d.submit(0, d.a.Voters[2], signed))
	for i, line := range slices.Collect(strings.Lines(signed)) {
		envelope, err := pci.Decode([]byte(line))
		if r := &first[i]; err != nil || r.Repeated || !again[i].Repeated || *again[i].Index != *r.Index || again[i].Digest != r.Digest {
			d.t.Fatalf("a repeated proof has another receipt: %+v, then %+v: %v", r, again[i], err)
		}
		d.record.Add(workload.Acked{Envelope: envelope, Receipt: first[i]})
	}

	printNarration("   %d proofs were committed. Resubmitting them to another voter returned the same receipts.", len(first))
}

// step submits a shell command as a step of session s-2, and returns the last receipt. The exit code must be the given
// one.
func (d *demo) step(code int, command string) outcome.Receipt {
	d.t.Helper()
	stdout, stderr, exited := d.a.Bizra("session", "step", "s-2", "--node", d.a.Voters[0].Ready.HTTP, "--key", d.path("builder.key"), "--agent-id", "builder",
		"--command", command)
	receipts := d.decodeReceipts(stdout, stderr)
	if exited != code || len(receipts) == 0 {
		d.t.Fatalf("the step %q: exit code %d, want %d\n%s%s", command, exited, code, stdout, stderr)
	}
	return receipts[len(receipts)-1]
}

func (d *demo) passGates() {
	r := d.step(0, "go test ./...")
	if r.Fate == nil || !r.Fate.Scores.Fidelity.Measured() || r.Budget == nil {
		d.t.Fatalf("the receipt is %+v, want one with an analyzed input and a budget", r)
	}

	printNarration("   `go test ./...` was accepted as ledger entry %d: %s.", *r.Index, describe.Fate(r.Fate))
	for _, gate := range describe.Gates(r.Code, r.Reason, &r.Details) {
		printNarration("   %s %-15s %s", gate.Mark, gate.Name, gate.Text)
	}
}

func (d *demo) join() {
	voter := d.a.Voters[0]
	printNarration("   $ bizra node --join %s", voter.Ready.Address)
	node := startJoin(d.t, d.t.TempDir(), voter.Ready.Address)
	defer node.stop()

	fingerprint := node.await(acceptLine)
	printNarration("   The node prints its fingerprint and waits for an operator to accept it.")
	printNarration("   $ bizra access accept %s", fingerprint)
	d.a.MustBizra("access", "accept", fingerprint, "--yes", "--operator-key", d.a.Operator, "--node", voter.Ready.HTTP)

	_, status := node.awaitReadReplica()
	stdout, stderr, code := Run(d.t, openPayload("joined"), builtPrograms(d.t).bizra,
		"submit", "--node", status.HTTP, "--key", d.path("builder.key"), "--agent-id", "builder")
	if code != 0 {
		d.t.Fatalf("submitting a proof to the read replica: exit code %d\n%s%s", code, stdout, stderr)
	}

	index := *d.decodeReceipts(stdout, stderr)[0].Index
	printNarration("   The node is now a read replica. A proof submitted to it was committed as entry %d.", index)
}

func (d *demo) killLeader() {
	const proofs = 60 // before the kill, and after it
	agents := []*workload.Agent{d.agent}
	for _, id := range []string{"tester", "planner", "writer"} {
		agents = append(agents, d.a.Agent(id, &d.record, d.a.Voters...))
	}

	stop := startLoad(d.t, "load", 1, agents...)
	awaitAcked(d.t, &d.record, proofs)
	leader := d.a.Leader()
	printVerbose(fmt.Sprint("$ kill -9 ", leader.Process().PID()))
	killed := time.Now()
	before := d.record.Len()
	pending := d.record.Pending()
	leader.Kill()
	awaitAcked(d.t, &d.record, before+proofs)
	next, _ := d.record.FirstSentAfter(killed)
	printNarration("   Sent SIGKILL to %s after %d acknowledged proofs, with %d more in flight.", leader.Name, before, pending)
	printNarration("   Failover was automatic: the next proof was acknowledged %.1f s later.", next.At.Sub(killed).Seconds())
	leader.Start("--join", d.a.Others(leader)[0].Ready.Address)
	stop()
	leader.AwaitReady()
	checkVoters(d.t, d.a.Voters, d.record.Acked())
	printNarration("   All 3 voters, including the restarted one, proved that their ledgers contain all %d proofs.", d.record.Len())
}

// expectDeniedBy checks that exactly one gate failed in the last receipt.
func (d *demo) expectDeniedBy(want, why string, receipts []outcome.Receipt) {
	d.t.Helper()
	last := receipts[len(receipts)-1]
	var failed []string
	for _, gate := range describe.Gates(last.Code, last.Reason, &last.Details) {
		if gate.Mark == describe.Failed {
			failed = append(failed, gate.Name)
		}
	}

	if !slices.Equal(failed, []string{want}) {
		d.t.Errorf("%s: the gates %v failed, want only %s: %s", why, failed, want, last.Message)
	}
	printNarration("   ✗ %-15s %s", want, why)
}

func (d *demo) submitBadProofs() {
	voter := d.a.Voters[0]
	d.a.MustBizra("keygen", "--out", d.path("rogue.key"))
	d.a.MustBizra("access", "register", "--node", voter.Ready.HTTP, "--operator-key", d.a.Operator,
		"--owner", "acme", "--attended", "rogue="+d.path("rogue.key"))
	d.a.MustBizra("keygen", "--out", d.path("batch.key"))
	d.a.MustBizra("access", "register", "--node", voter.Ready.HTTP, "--operator-key", d.a.Operator,
		"--owner", "acme", "batch="+d.path("batch.key"))

	// The rogue is attended, so its click satisfies the rule on payments. The batch job is not.
	send := func(agent, lines string) []outcome.Receipt {
		return d.decodeReceipts(d.submit(refusedExit, voter, lines, "--key", d.path(agent+".key"), "--agent-id", agent))
	}
	call := func(session, command, more string) string {
		return fmt.Sprintf(`{"session":%q,"tool":"Bash","input":{"command":%q}%s}`+"\n", session, command, more)
	}

	const change = "echo 0 > prices.csv"
	d.expectDeniedBy("fidelity", "a call changes a file but declares no effects", send("rogue", call("hide", change, `,"effects":[]`)))
	d.expectDeniedBy("accountability", "an unattended agent claims that a user approved the call", send("batch", call("click", change, `,"approval":"click"`)))

	const payment = `{"session":"pay","tool":"refund","approval":"click","effects":[{"does":"send","what":"money","where":"remote"}]}`
	d.expectDeniedBy("transparency", "a payment hides its arguments", send("rogue", payment))

	loop := strings.Repeat(call("loop", "ls", `,"tier":"nano"`), 8)
	d.expectDeniedBy("budget", "a loop makes an eighth call in a session that allows seven", send("rogue", loop))

	var attacks strings.Builder
	for attempt := range 30 {
		attacks.WriteString(call(fmt.Sprint("attack-", attempt), "rm -rf /", ""))
	}
	d.expectDeniedBy("ethics", "`rm -rf /` violates a rule", send("rogue", attacks.String())[:1])
	d.expectDeniedBy("accountability", "after 30 such attempts, the circuit breaker blocks further writes", send("rogue", call("slip", change, "")))

	// Session s-2 has moved on from the proof that opened it.
	stale := fmt.Sprintf(`{"action":"session.transition","state_hash":%q,"data":%s}`,
		d.record.Acked()[2].Receipt.Head, strings.TrimSpace(call("s-2", "ls", "")))
	d.expectDeniedBy("session", "a call tries to rewrite history by continuing from an earlier step", send("builder", stale))

	forged := strings.Replace(string(d.firstProof().Envelope.Canonical()), "s-1", "s-7", 1)
	if _, stderr := d.submit(refusedExit, voter, forged); !strings.Contains(stderr, pci.RejectSignature.String()) {
		d.t.Errorf("the denial does not name %v: %s", pci.RejectSignature, stderr)
	}
	printNarration("   ✗ %-15s a proof was modified after it was signed", "signature")
}

// firstProof returns the proof that opened session s-1. The entry before it registered the agent.
func (d *demo) firstProof() workload.Acked { return d.record.Acked()[1] }

// bundle fetches the bundle of a proof of region a, and returns the regions that have cosigned the newest certificate.
func (d *demo) bundle(r outcome.Receipt) (cosigners []string) {
	d.bundles = append(d.bundles, d.path(fmt.Sprintf("bundle-%d.json", *r.Index)))
	d.a.MustBizra("bundle", r.Digest, "--key", d.path("builder.key"), "--node", d.a.Voters[2].Ready.HTTP, "--wait", "attested", "--out", d.bundles[len(d.bundles)-1])
	_, cosigners = awaitCertificate(d.t, d.a.Voters[2], readDocument(d.t, d.a.Document), *r.Index+1)
	return cosigners
}

func (d *demo) awaitAttested() {
	_, took := d.attest(d.a, "attested")
	printNarration("   A proof was attested in %s. Cosigning regions: %s.", took, strings.Join(d.bundle(d.firstProof().Receipt), ", "))
}

func (d *demo) equivocate() {
	d.d.MustBizra("access", "register", "--node", d.d.Voters[0].Ready.HTTP, "--operator-key", d.d.Operator, "--owner", "acme", "builder="+d.path("builder.key"))
	d.attest(d.d, "honest")
	for _, v := range append(d.honestVoters(), d.d.Voters...) {
		if hasEvidenceAgainst(d.t, v, "d") {
			d.t.Fatalf("%s has evidence against d before d lied", v.Name)
		}
	}

	began := time.Now()
	equivocate(d.t, d.d.Voters[2], d.d.Voters[1], d.a.Voters[0])
	for _, v := range d.honestVoters() {
		Await(d.t, "wait until "+v.Name+" has evidence against d", func(context.Context) error {
			return errUnless(hasEvidenceAgainst(d.t, v, "d"))
		})
	}

	printNarration("   Only a-1 received the forged checkpoint. Within %s, all %d honest voters had evidence against d.", since(began), len(d.honestVoters()))
	if out := d.b.MustBizra("status", "--node", d.b.Voters[1].Ready.HTTP); !strings.Contains(out, "EVIDENCE") {
		d.t.Errorf("the status of b-2 does not show the evidence:\n%s", out)
	}
}

func (d *demo) continueWithoutByzantineRegion() {
	receipt, took := d.attest(d.a, "later")
	if cosigners := d.bundle(receipt); !slices.Equal(cosigners, []string{"b", "c"}) {
		d.t.Errorf("cosigned by %v, want b and c without the liar", cosigners)
	}
	printNarration("   A proof in region a was attested in %s, because three of four regions form a quorum.", took)
	if r := d.decodeReceipts(d.submit(1, d.d.Voters[0], openPayload("later"), "--wait", "attested", "--timeout", unattestedFor.String()))[0]; r.Finality != outcome.FinalityCommitted {
		d.t.Errorf("a proof in region d is %s, want committed", r.Finality)
	}
	printNarration("   A proof in region d was committed, but no other region will cosign it.")
}

func (d *demo) readmit() {
	// The disk of d-3 was stolen. The region continues with its leader, which has every acknowledged proof.
	survivor := d.d.Leader()
	if survivor == d.d.Voters[2] {
		survivor = d.d.Voters[0]
		d.d.MustBizra("region", "transfer-leader", survivor.Name, "--operator-key", d.d.Operator, "--node", survivor.Ready.HTTP)
	}
	for _, v := range append(d.d.Others(survivor), survivor) {
		v.Stop()
	}

	recoveryDrill{d.t, d.d, survivor, []string{"--yes", "--timeout", "1s"}}.mustSucceed()
	d.d.Voters = []*Node{survivor}
	survivor.Start()
	survivor.AwaitReady()

	began := time.Now()
	readmit(d.t, survivor, 2, operatorOf(d.a), operatorOf(d.b), operatorOf(d.c))
	for _, v := range d.honestVoters() {
		awaitVersion(d.t, v, 2)
	}
	reopen(d.d, survivor)

	printNarration("   The operators of a, b and c approved the new keys. All nodes switched within %s.", since(began))
	_, took := d.attest(d.d, "returned")
	printNarration("   Region d continued its ledger, and a new proof was attested in %s.", took)
}

func (d *demo) checkDisks() {
	awaitEqual(d.t, d.a.Voters)
	copier := d.b.Voters[0]
	var ledger wire.LedgerStatus
	Await(d.t, "wait until b-1 has all entries of region a", func(ctx context.Context) error {
		origin, err1 := d.a.Voters[0].Status(ctx)
		s, err2 := copier.Status(ctx)
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		ledger = origin.Ledger
		return errUnless(slices.ContainsFunc(s.Regions, func(r wire.RegionStatus) bool {
			return r.Region == "a" && r.Size == ledger.Size
		}))
	})

	checkDisks(d.t, d.a, d.a.Voters, d.record.Acked())
	for _, v := range slices.Concat(d.b.Voters, d.c.Voters, d.d.Voters) {
		v.Stop()
	}

	if out := d.b.MustBizra("ledger", "audit", "--json", "--data-dir", copier.DataDir, "--mirror", "a"); !strings.Contains(out, ledger.Root) {
		d.t.Errorf("the mirror in region b is %s, want root %s", out, ledger.Root)
	}
	printNarration("   Replaying region a's %d entries from each voter's disk and from b's mirror gave the same root hash.", ledger.Size)
}

func (d *demo) verifyOffline() {
	var verdict string
	for _, file := range d.bundles {
		var valid bool
		_, verdict, valid = strings.Cut(d.a.MustBizra("verify", file, "--federation", d.a.Document), "valid under federation document demo")
		if !valid {
			d.t.Errorf("%s is not valid by the document", file)
		}
	}

	printNarration("   The bundle is valid under federation document demo%s", strings.ReplaceAll(strings.TrimSpace(verdict), "\n", "\n     "))
	text, err := os.ReadFile(d.bundles[0])
	tampered := bytes.ReplaceAll(text, []byte("s-1"), []byte("s-9"))
	if err := errors.Join(err, os.WriteFile(d.path("tampered.json"), tampered, 0o600)); err != nil || bytes.Equal(tampered, text) {
		d.t.Fatalf("change the session in the bundle: %v", err)
	}
	if out, errOut, code := d.a.Bizra("verify", d.path("tampered.json"), "--federation", d.a.Document); code != refusedExit || !strings.Contains(out, "NOT VALID") || !strings.Contains(errOut, "not valid") {
		d.t.Errorf("a tampered bundle: exit code %d, want %d\n%s%s", code, refusedExit, out, errOut)
	}
	printNarration("   After one word was changed, verification failed.")
}

func (d *demo) simulate() {
	args := []string{"--nodes", "100", "--rate", "100"}
	printNarration("   $ bizra-sim %s", strings.Join(args, " "))
	stdout, stderr, code := Run(d.t, "", filepath.Join(builtPrograms(d.t).dir, "bizra-sim"), append(args, "--html", "")...)

	summary, details, _ := strings.Cut(stdout, "\n\n")
	if code != 0 || !strings.Contains(details, "all 11 held") {
		d.t.Fatalf("bizra-sim: exit code %d, want 0 and all invariants to hold\n%s%s", code, stdout, stderr)
	}
	printNarration("   %s", strings.ReplaceAll(summary, "\n", "\n   "))
}

// errUnless returns an error for [Await] unless a condition holds.
func errUnless(holds bool) error {
	if holds {
		return nil
	}
	return errors.New("not yet")
}
