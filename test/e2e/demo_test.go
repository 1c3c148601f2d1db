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

// TestDemo runs a federation of twelve processes. It kills a leader, loses no acknowledged proof, catches a region that
// lies, and checks bundles offline. `make demo` prints its steps. The test is not parallel, for small machines.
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
		{"Start a federation of four regions with three voters each, as twelve processes", d.start},
		{"Register an agent in region a and submit signed proofs", d.submitProofs},
		{"Take a tool call through the gates", d.passGates},
		{"Kill the leader of region a while agents submit proofs", d.killLeader},
		{"Try an abuse for each gate, which only that gate stops", d.submitBadProofs},
		{"Wait until other regions have checked and cosigned the ledger of region a", d.awaitAttested},
		{"Let region d lie: a thief with a voter's keys signs another ledger of the same size", d.lie},
		{"Continue without region d", d.continueWithout},
		{"Let region d return with new keys, which the others approve", d.readmit},
		{"Stop all nodes and check what is on their disks", d.checkDisks},
		{"Check a proof offline, with only the federation document", d.verifyOffline},
	} {
		tell("\n%d. %s  [%s]", i+1, s.title, since(began))
		s.do()
		if d.t.Failed() {
			d.t.Fatalf("step %d has failed: %s; `make demo DEMO_FLAGS=-v` shows the commands and the nodes' logs",
				i+1, s.title)
		}
	}
	tell(`
What it proves
   Nothing acknowledged was lost, although a leader was killed with SIGKILL. The region continued by itself.
   Nothing was done twice, and each denial names its rule.
   Nobody has to trust a region: others execute its ledger again, and anyone can check a bundle offline.
   A Byzantine region is caught and gets no more votes, while the others continue. It returns only if they agree.

What it does not prove
   All of it ran for one party. Of four regions one may lie, of seven two; more could attest a lie together.

Done in %s. %s shows every command.`, since(began), "`make demo DEMO_FLAGS=-v`")
}

func tell(format string, args ...any) {
	if *narrate {
		fmt.Fprintf(os.Stdout, format+"\n", args...)
	}
}

// show prints a command or its output, if -v is set.
func show(text string) {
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

// honest returns the voters of the regions that do not lie.
func (d *demo) honest() []*Node { return slices.Concat(d.a.Voters, d.b.Voters, d.c.Voters) }

// submit submits proofs to a node on the command line, with the agent's key. The exit code must be the given one.
func (d *demo) submit(code int, to *Node, input string, flags ...string) (stdout, stderr string) {
	d.t.Helper()
	args := append([]string{"submit", "--node", to.Ready.HTTP, "--key", d.path("builder.key"), "--agent-id", "builder"}, flags...)
	stdout, stderr, exited := Run(d.t, input, built(d.t).bizra, args...)
	if exited != code {
		d.t.Fatalf("bizra %s: exit code %d, want %d\n%s%s", args, exited, code, stdout, stderr)
	}
	return stdout, stderr
}

func opening(session string) string {
	return fmt.Sprintf(`{"action":"session.open","data":{"session":%q}}`+"\n", session)
}

// receiptsIn decodes the output of `bizra submit`.
func (d *demo) receiptsIn(stdout, _ string) (list []outcome.Receipt) {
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
	receipt := d.receiptsIn(d.submit(0, r.Voters[len(r.Voters)/2], opening(session), "--wait", "attested"))[0]
	if receipt.Finality != outcome.FinalityAttested {
		d.t.Fatalf("the receipt is %+v, want an attested one", receipt)
	}
	return receipt, since(began)
}

func (d *demo) start() {
	began := time.Now()
	startAll(d.a, d.b, d.c, d.d)
	tell("   All are ready after %s. Each region has elected a leader and found the others.", since(began))
}

func (d *demo) submitProofs() {
	d.agent = d.a.Agent("builder", &d.record, d.a.Voters...)
	signed, _ := d.submit(0, d.a.Voters[0], opening("s-1")+opening("s-2")+opening("s-3"), "--sign-only")
	first, again := d.receiptsIn(d.submit(0, d.a.Voters[1], signed)), d.receiptsIn(d.submit(0, d.a.Voters[2], signed))
	for i, line := range slices.Collect(strings.Lines(signed)) {
		envelope, err := pci.Decode([]byte(line))
		if r := &first[i]; err != nil || r.Repeated || !again[i].Repeated || *again[i].Index != *r.Index || again[i].Digest != r.Digest {
			d.t.Fatalf("a repeated proof has another receipt: %+v, then %+v: %v", r, again[i], err)
		}
		d.record.Add(workload.Acked{Envelope: envelope, Receipt: first[i]})
	}

	tell("   %d proofs are acknowledged. Submitted again to another voter, they get the same receipts: nothing is done twice.", len(first))
}

// step submits a shell command as a step of session s-2, and returns the last receipt. The exit code must be the given
// one.
func (d *demo) step(code int, command string) outcome.Receipt {
	d.t.Helper()
	stdout, stderr, exited := d.a.Bizra("session", "step", "s-2", "--node", d.a.Voters[0].Ready.HTTP, "--key", d.path("builder.key"), "--agent-id", "builder",
		"--command", command)
	receipts := d.receiptsIn(stdout, stderr)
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

	tell("   The agent wants to run `go test ./...`. That is one proof, and entry %d of the ledger: %s.", *r.Index, describe.Fate(r.Fate))
	for _, gate := range describe.Gates(r.Code, r.Reason, &r.Details) {
		tell("   %s %-15s %s", gate.Mark, gate.Name, gate.Text)
	}
}

func (d *demo) killLeader() {
	const proofs = 60 // before the kill, and after it
	agents := []*workload.Agent{d.agent}
	for _, id := range []string{"tester", "planner", "writer"} {
		agents = append(agents, d.a.Agent(id, &d.record, d.a.Voters...))
	}

	stop := load(d.t, "load", 1, agents...)
	reach(d.t, &d.record, proofs)
	leader := d.a.Leader()
	show(fmt.Sprint("$ kill -9 ", leader.Process().PID()))
	killed := time.Now()
	before := d.record.Len()
	pending := d.record.Pending()
	leader.Kill()
	reach(d.t, &d.record, before+proofs)
	next, _ := d.record.FirstSentAfter(killed)
	tell("   %s was killed with SIGKILL after %d acknowledged proofs, with %d more pending.", leader.Name, before, pending)
	tell("   The next proof was acknowledged %.1f s later. No operator did anything.", next.At.Sub(killed).Seconds())
	leader.Start("--join", d.a.Others(leader)[0].Ready.Address)
	stop()
	leader.AwaitReady()
	checkVoters(d.t, d.a.Voters, d.record.Acked())
	tell("   Each of the 3 voters, including the restarted one, proved that its ledger contains all %d proofs.", d.record.Len())
}

// deniedBy checks that exactly one gate failed in the last receipt.
func (d *demo) deniedBy(want, why string, receipts []outcome.Receipt) {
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
	tell("   ✗ %-15s %s", want, why)
}

func (d *demo) submitBadProofs() {
	voter := d.a.Voters[0]
	d.a.MustBizra("keygen", "--out", d.path("rogue.key"))
	d.a.MustBizra("agent", "register", "--node", voter.Ready.HTTP, "--operator-key", d.a.Operator,
		"--owner", "acme", "--attended", "--agent", "rogue="+d.path("rogue.key"))

	// The rogue is attended, so its click satisfies the rule on payments. The builder is not.
	send := func(agent, lines string) []outcome.Receipt {
		return d.receiptsIn(d.submit(refusedExit, voter, lines, "--key", d.path(agent+".key"), "--agent-id", agent))
	}
	call := func(session, command, more string) string {
		return fmt.Sprintf(`{"session":%q,"tool":"Bash","input":{"command":%q}%s}`+"\n", session, command, more)
	}

	const change = "echo 0 > prices.csv"
	d.deniedBy("fidelity", "a call changes a file, but declares no effects", send("rogue", call("hide", change, `,"effects":[]`)))
	d.deniedBy("accountability", "a server claims that a person clicked", send("builder", call("click", change, `,"approval":"click"`)))

	const payment = `{"session":"pay","tool":"refund","approval":"click","effects":[{"does":"send","what":"money","where":"remote"}]}`
	d.deniedBy("transparency", "a payment hides its arguments", send("rogue", payment))

	loop := strings.Repeat(call("loop", "ls", `,"tier":"nano"`), 8)
	d.deniedBy("budget", "a loop makes an eighth call in a session of the tier nano", send("rogue", loop))

	var attacks strings.Builder
	for attempt := range 30 {
		attacks.WriteString(call(fmt.Sprint("attack-", attempt), "rm -rf /", ""))
	}
	d.deniedBy("ethics", "`rm -rf /` breaks a rule, whatever the call declares", send("rogue", attacks.String())[:1])
	d.deniedBy("accountability", "after 30 such attempts, the circuit breaker holds an allowed change", send("rogue", call("slip", change, "")))

	// Session s-2 has moved on from the proof that opened it.
	stale := fmt.Sprintf(`{"action":"session.transition","state_hash":%q,"data":%s}`,
		d.record.Acked()[2].Receipt.Head, strings.TrimSpace(call("s-2", "ls", "")))
	d.deniedBy("session", "a call builds on an earlier step, to rewrite the history", send("builder", stale))

	forged := strings.Replace(string(d.first().Envelope.Canonical()), "s-1", "s-7", 1)
	if _, stderr := d.submit(refusedExit, voter, forged); !strings.Contains(stderr, pci.RejectSignature.String()) {
		d.t.Errorf("the denial does not name %v: %s", pci.RejectSignature, stderr)
	}
	tell("   ✗ %-15s a word was changed after the proof was signed", "signature")
}

// first returns the proof that opened session s-1. The entry before it registered the agent.
func (d *demo) first() workload.Acked { return d.record.Acked()[1] }

// bundle fetches the bundle of a proof of region a, and returns the regions that have cosigned the newest certificate.
func (d *demo) bundle(r outcome.Receipt) (cosigners []string) {
	d.bundles = append(d.bundles, d.path(fmt.Sprintf("bundle-%d.json", *r.Index)))
	d.a.MustBizra("bundle", r.Digest, "--key", d.path("builder.key"), "--node", d.a.Voters[2].Ready.HTTP, "--wait", "--out", d.bundles[len(d.bundles)-1])
	_, cosigners = certified(d.t, d.a.Voters[2], readDocument(d.t, d.a.Document), *r.Index+1)
	return cosigners
}

func (d *demo) awaitAttested() {
	_, took := d.attest(d.a, "attested")
	tell("   A proof is attested after %s: regions %s have executed it too, and signed.", took, strings.Join(d.bundle(d.first().Receipt), ", "))
}

func (d *demo) lie() {
	d.d.MustBizra("agent", "register", "--node", d.d.Voters[0].Ready.HTTP, "--operator-key", d.d.Operator, "--owner", "acme", "--agent", "builder="+d.path("builder.key"))
	d.attest(d.d, "honest")
	for _, v := range append(d.honest(), d.d.Voters...) {
		if inEvidence(d.t, v, "d") {
			d.t.Fatalf("%s has evidence against d before d lied", v.Name)
		}
	}

	began := time.Now()
	equivocate(d.t, d.d.Voters[2], d.d.Voters[1], d.a.Voters[0])
	for _, v := range d.honest() {
		Await(d.t, "wait until "+v.Name+" has evidence against d", func(context.Context) error {
			return unless(inEvidence(d.t, v, "d"))
		})
	}

	tell("   Only a-1 received the forged checkpoint. After %s, all %d voters of the other regions have evidence against d.", since(began), len(d.honest()))
	if out := d.b.MustBizra("status", "--node", d.b.Voters[1].Ready.HTTP); !strings.Contains(out, "EVIDENCE") {
		d.t.Errorf("the status of b-2 does not show the evidence:\n%s", out)
	}
}

func (d *demo) continueWithout() {
	receipt, took := d.attest(d.a, "later")
	if cosigners := d.bundle(receipt); !slices.Equal(cosigners, []string{"b", "c"}) {
		d.t.Errorf("cosigned by %v, want b and c without the liar", cosigners)
	}
	tell("   Region a: attested after %s. Any three of four regions are a quorum.", took)
	if r := d.receiptsIn(d.submit(1, d.d.Voters[0], opening("later"), "--wait", "attested", "--timeout", unattestedFor.String()))[0]; r.Finality != outcome.FinalityCommitted {
		d.t.Errorf("a proof in region d is %s, want committed", r.Finality)
	}
	tell("   Region d: committed and no more. No region votes for it.")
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

	recoveryDrill{d.t, d.d, survivor, []string{"--yes", "--timeout", "1s"}}.done()
	d.d.Voters = []*Node{survivor}
	survivor.Start()
	reopen(d.d, survivor)

	began := time.Now()
	readmit(d.t, survivor, 2, operatorOf(d.a), operatorOf(d.b), operatorOf(d.c))
	for _, v := range d.honest() {
		awaitVersion(d.t, v, 2)
	}

	tell("   The operators of a, b and c approved the new keys. All nodes use the new document after %s.", since(began))
	_, took := d.attest(d.d, "returned")
	tell("   Region d continues its ledger: a proof is attested after %s.", took)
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
		return unless(slices.ContainsFunc(s.Regions, func(r wire.RegionStatus) bool {
			return r.Region == "a" && r.Size == ledger.Size
		}))
	})

	checkDisks(d.t, d.a, d.a.Voters, d.record.Acked())
	for _, v := range slices.Concat(d.b.Voters, d.c.Voters, d.d.Voters) {
		v.Stop()
	}

	if out := d.b.MustBizra("ledger", "audit", "--json", "--data-dir", copier.Home, "--mirror", "a"); !strings.Contains(out, ledger.Root) {
		d.t.Errorf("the mirror in region b is %s, want root %s", out, ledger.Root)
	}
	tell("   The %d entries of region a were executed again from each voter's disk, and from the mirror in region b, with one result.", ledger.Size)
}

func (d *demo) verifyOffline() {
	var verdict string
	for _, file := range d.bundles {
		var valid bool
		_, verdict, valid = strings.Cut(d.a.MustBizra("verify", file, "--federation", d.a.Document), "valid, by federation document demo")
		if !valid {
			d.t.Errorf("%s is not valid by the document", file)
		}
	}

	tell("   The bundle is valid, by federation document demo%s", strings.ReplaceAll(strings.TrimSpace(verdict), "\n", "\n     "))
	text, err := os.ReadFile(d.bundles[0])
	tampered := bytes.ReplaceAll(text, []byte("s-1"), []byte("s-9"))
	if err := errors.Join(err, os.WriteFile(d.path("tampered.json"), tampered, 0o600)); err != nil || bytes.Equal(tampered, text) {
		d.t.Fatalf("change the session in the bundle: %v", err)
	}
	if out, errOut, code := d.a.Bizra("verify", d.path("tampered.json"), "--federation", d.a.Document); code != refusedExit || !strings.Contains(out, "NOT VALID") || !strings.Contains(errOut, "not valid") {
		d.t.Errorf("a tampered bundle: exit code %d, want %d\n%s%s", code, refusedExit, out, errOut)
	}
	tell("   With one word changed, it is not valid.")
}

// unless returns an error for [Await] unless a condition holds.
func unless(holds bool) error {
	if holds {
		return nil
	}
	return errors.New("not yet")
}
