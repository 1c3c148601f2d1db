package main

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/client"
	"github.com/bizra/bizra/internal/proc"
	"github.com/bizra/bizra/internal/workload"
	"github.com/bizra/bizra/pci"
)

const (
	document    = "federation/federation.json"
	refusedExit = 3 // exit code of bizra if a proof is refused or a bundle is invalid
	proofs      = 9 // submitted by command
	agents      = 4 // that submit while the leader is killed
	proofsEach  = 60
)

func (d *demo) createFederation(ctx context.Context) {
	d.command(ctx, "federation", "new", "--name", "demo", "--regions", "a,b,c,d", "--voters", "3", "--out", "federation")
	for _, region := range []string{"a", "b", "c", "d"} {
		for i := range 3 {
			name := fmt.Sprintf("%s-%d", region, i+1)
			v := &voter{name: name, region: region, cfg: proc.Config{Binary: d.bizra, Dir: d.dir, Home: "federation/" + name, Log: filepath.Join(d.dir, name+".log")}}
			if len(d.hosts) > 0 {
				h := d.hosts[i%len(d.hosts)]
				v.cfg.Binary = h.program
				v.cfg.Listen, v.cfg.HTTP = fmt.Sprintf("/ip4/%s/tcp/%d", h.ip, firstPort+len(d.voters)), fmt.Sprintf("%s:%d", h.ip, firstHTTPPort+len(d.voters))
			}
			d.voters = append(d.voters, v)
		}
	}
}

func (d *demo) startVoters(ctx context.Context) {
	began := time.Now()
	first, others := d.voters[0], d.voters[1:]
	d.start(ctx, first)
	for _, v := range others {
		v.cfg.Join = []string{first.ready.Address}
	}
	d.start(ctx, others...)
	awaitReady(ctx, d.voters)
	d.say("All %d are ready after %s. Each region has elected a leader and found the others.", len(d.voters), since(began))
}

// register registers the agent in a region, with the key of the region's operator.
func (d *demo) register(ctx context.Context, region string) {
	d.command(ctx, "agent", "register", "--node", d.of(region)[0].ready.HTTP, "--operator-key", "federation/operators/"+region+".key",
		"--id", "builder", "--owner", "acme", "--agent-key", "agent.key")
}

// submit submits a payload file with the agent's key. The exit code must be the given one.
func (d *demo) submit(ctx context.Context, code int, region, payload string, flags ...string) (stdout, stderr string) {
	d.write("payload.json", []byte(payload))
	d.show("$ cat payload.json\n" + payload)
	args := append([]string{"submit", "--node", d.of(region)[0].ready.HTTP, "--key", "agent.key", "--agent-id", "builder"}, flags...)
	return d.exits(ctx, code, append(args, "payload.json")...)
}

func opening(session string) string {
	return fmt.Sprintf(`{"action":"session.open","data":{"session":%q}}`+"\n", session)
}

func (d *demo) submitProofs(ctx context.Context) {
	d.command(ctx, "keygen", "--out", "agent.key")
	d.register(ctx, "a")
	payloads := ""
	for i := range proofs {
		payloads += opening(fmt.Sprintf("cli-%d", i+1))
	}
	signed, _ := d.submit(ctx, 0, "a", payloads, "--sign-only")
	d.write("signed.ndjson", []byte(signed))
	var lists [2][]client.Receipt
	for i := range lists {
		for line := range strings.Lines(d.command(ctx, "submit", "--node", d.of("a")[i+1].ready.HTTP, "signed.ndjson")) {
			var r client.Receipt
			must(json.Unmarshal([]byte(line), &r))
			lists[i] = append(lists[i], r)
		}
	}
	lines := strings.Split(strings.TrimSpace(signed), "\n")
	for i, r := range lists[0] {
		if again := lists[1][i]; r.Repeated || !again.Repeated || *again.Index != *r.Index || again.Digest != r.Digest {
			must(fmt.Errorf("a repeated proof has another receipt: %+v, %+v", r, again))
		}
		d.record.Add(workload.Acked{Envelope: got(pci.Decode([]byte(lines[i]))), Receipt: r})
	}
	d.say("%d proofs are acknowledged. Submitted again to another voter, they get the same receipts: nothing is done twice.", len(lists[0]))
	d.connectAgent(ctx)
}

// connectAgent creates the Go client of the agent.
func (d *demo) connectAgent(ctx context.Context) {
	key := got(pci.LoadKey(filepath.Join(d.dir, "agent.key")))
	var cfg client.Config
	for _, v := range d.of("a") {
		cfg.URLs = append(cfg.URLs, v.ready.HTTP)
	}
	c := got(client.New(cfg))
	policy := got(c.Policy(ctx))
	d.agent = workload.Agent{Client: c, Signer: client.Signer{Key: key, AgentID: "builder"}, Known: client.Context{PolicyHash: policy.PolicyHash, Region: policy.Region}, Record: &d.record}
}

func (d *demo) killLeader(ctx context.Context) {
	done := make(chan struct{})
	tasks := []func(context.Context){func(ctx context.Context) {
		defer close(done)
		d.killAndRestart(ctx)
	}}
	for i := range agents {
		tasks = append(tasks, func(ctx context.Context) {
			session := got(d.agent.Open(ctx, fmt.Sprintf("load-%d", i+1)))
			for {
				select {
				case <-done:
					return
				default:
					got(session.Step(ctx))
				}
			}
		})
	}
	parallel(ctx, tasks...)
}

func (d *demo) killAndRestart(ctx context.Context) {
	acknowledged := func(count int) {
		must(proc.Poll(ctx, fmt.Sprintf("wait for %d acknowledged proofs", count), func(context.Context) error {
			if d.record.Len() < count || d.record.Pending() == 0 {
				return fmt.Errorf("%d so far", d.record.Len())
			}
			return nil
		}))
	}
	acknowledged(proofsEach)
	var leader, other *voter
	for _, v := range d.of("a") {
		if got(v.status(ctx)).Raft.State == "leader" {
			leader = v
		} else {
			other = v
		}
	}
	if leader == nil {
		must(errors.New("no voter of region a leads"))
	}
	d.show(fmt.Sprintf("$ kill -9 %d", leader.node.PID()))
	killed, before, pending := time.Now(), d.record.Len(), d.record.Pending()
	must(leader.node.Kill())
	acknowledged(before + proofsEach)
	first, ok := d.record.FirstSentAfter(killed)
	if !ok {
		must(errors.New("no proof that was sent after the kill is acknowledged"))
	}
	d.say("%s was killed with SIGKILL after %d acknowledged proofs, with %d more pending.", leader.name, before, pending)
	d.say("The next proof was acknowledged %.1f s later. No operator did anything.", first.At.Sub(killed).Seconds())
	leader.cfg.Listen, _, _ = strings.Cut(leader.ready.Address, "/p2p/")
	leader.cfg.Join = []string{other.ready.Address}
	d.start(ctx, leader)
}

func (d *demo) checkInclusion(ctx context.Context) {
	d.awaitEqual(ctx)
	acked := d.record.Acked()
	var first workload.Included
	for i, v := range d.of("a") {
		in, err := workload.CheckIncluded(ctx, got(v.client()), acked)
		if err != nil {
			must(fmt.Errorf("%s: %w", v.name, err))
		}
		if i == 0 {
			first = in
		}
		if in.Size != first.Size || in.Roots[in.Size] != first.Roots[first.Size] {
			must(fmt.Errorf("%s has root %s for %d entries, and a-1 has %s for %d", v.name, in.Roots[in.Size], in.Size, first.Roots[first.Size], first.Size))
		}
	}
	d.say("Each of the 3 voters, including the restarted one, proved that its ledger contains all %d proofs.", len(acked))
	d.say("Their ledgers have the same root, %s….", first.Roots[first.Size][:16])
}

func (d *demo) submitBadProofs(ctx context.Context) {
	refused := func(code pci.Code, why, stderr string) {
		if !strings.Contains(stderr, code.String()) {
			must(fmt.Errorf("the refusal does not name %v: %s", code, stderr))
		}
		d.say("%-24s %s", code, why)
	}
	_, stderr := d.submit(ctx, refusedExit, "a", opening("careless"), "--ihsan", "0.5")
	refused(pci.RejectIhsanBelowMin, "its score is too low", stderr)
	d.write("forged.json", bytes.Replace(d.record.Acked()[0].Envelope.Canonical(), []byte(`"cli-1"`), []byte(`"cli-7"`), 1))
	d.show(`$ head -1 signed.ndjson | sed 's/"cli-1"/"cli-7"/' > forged.json`)
	_, stderr = d.exits(ctx, refusedExit, "submit", "--node", d.voters[0].ready.HTTP, "forged.json")
	refused(pci.RejectSignature, "a word was changed after it was signed", stderr)
}

// attest submits a proof to a region and waits until other regions have attested it. It returns how long that took.
func (d *demo) attest(ctx context.Context, region, session string) (took string) {
	began := time.Now()
	d.submit(ctx, 0, region, opening(session), "--wait", "attested", "--wait-timeout", "30s")
	return since(began)
}

func (d *demo) awaitAttested(ctx context.Context) {
	took := d.attest(ctx, "a", "attested")
	d.say("A proof has finality \"attested\" after %s: a quorum of regions has signed a checkpoint that covers it.", took)
	digest := d.record.Acked()[0].Envelope.Digest()
	d.command(ctx, "bundle", hex.EncodeToString(digest[:]), "--node", d.of("a")[1].ready.HTTP, "--wait", "--out", "bundle.json")
}

func (d *demo) lieAsRegion(ctx context.Context) {
	d.register(ctx, "d")
	d.attest(ctx, "d", "honest")
	stolen, told := d.of("d")[2], d.of("a")[0]
	d.show(fmt.Sprintf("$ kill -TERM %d   # %s, whose disk is stolen\n$ curl -s %[3]s/checkpoint > d.txt\n$ demo lie %[4]s d.txt forged-d.txt %[5]s",
		stolen.node.PID(), stolen.name, d.of("d")[0].ready.HTTP, stolen.cfg.Home, told.ready.Address))
	must(stolen.node.Stop(ctx))
	d.write("d.txt", get(ctx, d.of("d")[0].ready.HTTP+"/checkpoint"))
	path := func(name string) string { return filepath.Join(d.dir, name) }
	began := time.Now()
	d.show("evidence against " + got(lie(ctx, path(stolen.cfg.Home), path("d.txt"), path("forged-d.txt"), told.ready.Address)))
	others := d.of("a", "b", "c")
	await(ctx, others, "has evidence against d", func(s *client.Status) bool {
		return slices.ContainsFunc(s.Regions, func(r client.RegionStatus) bool { return r.Region == "d" && r.Evidence })
	})
	d.say("Only %s received the forged checkpoint. After %s, all %d voters of the other regions have evidence against d.", told.name, since(began), len(others))
	d.showEvidence(ctx, d.of("b")[1])
}

// showEvidence shows where operators see the evidence.
func (d *demo) showEvidence(ctx context.Context, v *voter) {
	d.command(ctx, "status", "--node", v.ready.HTTP)
	const metric = `bizra_attest_evidence{of="d"} 1`
	if !bytes.Contains(get(ctx, v.ready.HTTP+"/metrics"), []byte(metric)) {
		must(fmt.Errorf("the metrics of %s lack %s", v.name, metric))
	}
	d.show(fmt.Sprintf("$ curl -s %s/metrics | grep bizra_attest_evidence\n%s", v.ready.HTTP, metric))
}

func get(ctx context.Context, url string) []byte {
	response := got(http.DefaultClient.Do(got(http.NewRequestWithContext(ctx, http.MethodGet, url, nil)))) //nolint:bodyclose // the next line closes it
	defer response.Body.Close()
	text := got(io.ReadAll(io.LimitReader(response.Body, 1<<20)))
	if response.StatusCode != http.StatusOK {
		must(fmt.Errorf("get %s: %s: %s", url, response.Status, text))
	}
	return text
}

func (d *demo) continueWithout(ctx context.Context) {
	d.say("Region a: attested after %s. Any three of four regions are a quorum.", d.attest(ctx, "a", "later"))
	out, _ := d.submit(ctx, 1, "d", opening("later"), "--wait", "attested", "--wait-timeout", "3s")
	if !strings.Contains(out, `"finality":"committed"`) {
		must(fmt.Errorf("a proof in region d is not just committed: %s", out))
	}
	d.say("Region d: committed and no more. No region votes for it.")
}

func (d *demo) readmit(ctx context.Context) {
	voters := d.of("d")[:2]
	d.voters = slices.Concat(d.of("a", "b", "c"), voters) // without the one whose disk was stolen
	const next = "readmit.json"
	d.command(ctx, "voter", "remove", "d-3", "--operator-key", "federation/operators/d.key", "--node", voters[0].ready.HTTP)
	d.command(ctx, "region", "readmit", "--home", voters[0].cfg.Home, "--node", voters[0].ready.HTTP, "--out", next)
	d.show(fmt.Sprintf("$ cp %s/region-*-2.key %s/", voters[0].cfg.Home, voters[1].cfg.Home))
	for _, name := range []string{"region-log-2.key", "region-cosign-2.key"} {
		key := got(os.ReadFile(filepath.Join(d.dir, voters[0].cfg.Home, name))) //nolint:gosec // a path below the demo's folder
		must(os.WriteFile(filepath.Join(d.dir, voters[1].cfg.Home, name), key, 0o600))
	}
	began := time.Now()
	d.command(ctx, "federation", "propose", "--document", next, "--operator-key", "federation/operators/a.key", "--node", d.of("a")[0].ready.HTTP)
	var shown struct{ Digest string }
	must(json.Unmarshal([]byte(d.command(ctx, "federation", "show", next, "--json")), &shown))
	for _, region := range []string{"b", "c"} {
		must(proc.Poll(ctx, "wait until region "+region+" knows the document", func(ctx context.Context) error {
			return try(func() {
				d.command(ctx, "federation", "approve", shown.Digest, "--yes", "--operator-key", "federation/operators/"+region+".key", "--node", d.of(region)[0].ready.HTTP)
			})
		}))
	}
	await(ctx, d.voters, "uses the next document", func(s *client.Status) bool { return s.Document.Version == 2 })
	d.say("The operators of a, b and c approved the new keys. All nodes use the new document after %s.", since(began))
	d.say("Region d continues its ledger: a proof is attested after %s.", d.attest(ctx, "d", "returned"))
}

func (d *demo) checkDisks(ctx context.Context) {
	d.awaitEqual(ctx)
	size := got(d.voters[0].status(ctx)).Ledger.Size
	copier := d.of("b")[0]
	await(ctx, []*voter{copier}, "has a copy of region a", func(s *client.Status) bool {
		return slices.ContainsFunc(s.Regions, func(r client.RegionStatus) bool { return r.Region == "a" && r.Size == size })
	})
	var stops []func(context.Context)
	for _, v := range d.voters {
		stops = append(stops, func(ctx context.Context) { must(v.node.Stop(ctx)) })
	}
	parallel(ctx, stops...)
	var roots []string
	var checked struct {
		Entries int64
		Root    string
	}
	for _, args := range [][]string{{"federation/a-1"}, {"federation/a-2"}, {"federation/a-3"}, {copier.cfg.Home, "--copy", "a"}} {
		must(json.Unmarshal([]byte(d.command(ctx, append([]string{"fsck", "--json", "--home"}, args...)...)), &checked))
		roots = append(roots, checked.Root)
	}
	if len(slices.Compact(roots)) != 1 {
		must(fmt.Errorf("the ledgers of region a differ: %v", roots))
	}
	d.say("The %d entries of region a were executed again from each voter's disk, and from the copy in region b, with one result.", checked.Entries)
}

func (d *demo) verifyOffline(ctx context.Context) {
	_, verdict, _ := strings.Cut(d.command(ctx, "verify", "bundle.json", "--federation", document), "\nvalid")
	d.say("The bundle is valid%s", strings.TrimSpace(verdict))
	text := got(os.ReadFile(filepath.Join(d.dir, "bundle.json")))
	d.write("tampered.json", bytes.ReplaceAll(text, []byte("cli-1"), []byte("cli-9")))
	d.show("$ sed 's/cli-1/cli-9/g' bundle.json > tampered.json")
	d.exits(ctx, refusedExit, "verify", "tampered.json", "--federation", document)
	d.say("With one word changed, it is invalid.")
}
