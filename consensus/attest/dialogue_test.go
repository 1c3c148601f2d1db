package attest_test

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
)

var update = flag.Bool("update", false, "write what the dialogues give into testdata")

// TestDialogues runs the files in testdata. A file has blocks of commands, a line ----, and the expected output. Its
// first lines say which rule it tests.
func TestDialogues(t *testing.T) {
	files, err := filepath.Glob("testdata/*.dialogue")
	if err != nil || len(files) < 20 {
		t.Fatalf("%d dialogues: %v", len(files), err)
	}

	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".dialogue"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}

			got := runDialogue(t, string(text))
			switch {
			case got == string(text):
			case *update:
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			default:
				t.Errorf("the dialogue went another way (rewrite with -update, and read the difference):\n%s", got)
			}
		})
	}
}

// runDialogue runs the commands of a dialogue, and returns the dialogue with their output.
func runDialogue(t *testing.T, text string) string {
	t.Helper()
	var out strings.Builder
	d := &dialogue{t: t}
	for i, block := range strings.Split(strings.TrimRight(text, "\n"), "\n\n") {
		commands, _, _ := strings.Cut(block+"\n", "----\n")
		if i > 0 {
			out.WriteByte('\n')
		}

		out.WriteString(commands)
		ran := 0
		for line := range strings.Lines(commands) {
			if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
				continue
			}
			ran++
			d.run(strings.Fields(line))
		}

		if ran > 0 {
			fmt.Fprintf(&out, "----\n%s", d.w.transcript.String())
			d.w.transcript.Reset()
		}
	}

	return out.String()
}

// dialogue interprets the commands of a dialogue file. Each command is a method with its name.
type dialogue struct {
	t *testing.T
	w *world
}

func (d *dialogue) run(args []string) {
	d.t.Helper()
	if args[0] == "world" {
		d.w = newWorld(d.t, d.intOrDefault(argValue(args, "regions"), 4), d.intOrDefault(argValue(args, "voters"), 1))
		return
	}

	commands := map[string]func(args []string){
		"grow": d.grow, "seal": d.seal, "sync": d.sync, "follow": d.follow, "deliver": d.deliver, "drop": d.drop,
		"commit": d.commit, "lose": d.lose, "apply": d.apply, "crash": d.crash, "start": d.start, "leader": d.leader,
		"tick":     d.tick,
		"exchange": d.exchange, "settle": d.settle, "fork": d.fork, "rewrite": d.rewrite, "lie": d.lie,
		"serve": d.serve, "restore": d.restore,
		"replay": d.replay, "retired": d.retired, "locks": d.locks, "status": d.status, "garbage": d.garbage,
		"retry": d.retry, "wait": d.wait, "ahead": d.ahead,
		"repropose": d.repropose, "oldvote": d.oldVote, "colluders": d.colluders, "certificates": d.certificates,
	}

	run, ok := commands[args[0]]
	if !ok {
		d.t.Fatalf("command %q is not known", args[0])
	}
	run(args[1:])
}

// argValue returns the value of the argument name=value, or "".
func argValue(args []string, name string) string {
	for _, a := range args {
		if v, ok := strings.CutPrefix(a, name+"="); ok {
			return v
		}
	}
	return ""
}

func (d *dialogue) intOrDefault(text string, fallback int) int {
	d.t.Helper()
	if text == "" {
		return fallback
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		d.t.Fatal(err)
	}
	return n
}

// lookupRegion returns the region and the fork for a name such as a/x.
func (d *dialogue) lookupRegion(name string) (z *testRegion, fork string) {
	d.t.Helper()
	name, fork, _ = strings.Cut(name, "/")
	z, ok := d.w.regions[name]
	if !ok || fork != "" && z.forks[fork] == nil {
		d.t.Fatalf("no region %q, or no fork %q of it", name, fork)
	}
	return z, fork
}

func (d *dialogue) lookupNode(id string) *node {
	d.t.Helper()
	n, ok := d.w.nodes[id]
	if !ok {
		d.t.Fatalf("no node %q", id)
	}
	return n
}

// grow REGION[/FORK] [COUNT] appends COUNT entries. All running voters apply them.
func (d *dialogue) grow(args []string) {
	z, fork := d.lookupRegion(args[0])
	count := 1
	if len(args) > 1 {
		count = d.intOrDefault(args[1], 1)
	}
	if fork != "" {
		d.w.growFork(z, fork, count)
		return
	}

	z.appendEntries(d.w, count)
	z.applyAll()
}

// seal REGION[/FORK] applies a seal, and for a fork also signs its checkpoint.
func (d *dialogue) seal(args []string) {
	z, fork := d.lookupRegion(args[0])
	if fork != "" {
		d.w.publishCheckpoint(z, d.w.sealFork(z, fork).Checkpoint())
		return
	}
	z.log = append(z.log, fsm.EncodeSeal())
	z.applyAll()
	d.w.logEvent("%s has %d seals of %d entries", z.name, z.nodes[0].checkpointCount(), z.nodes[0].state.Size())
}

// sync [REGION…] appends one entry and a seal to each region.
func (d *dialogue) sync(args []string) {
	for _, r := range args {
		d.grow([]string{r})
		d.seal([]string{r})
	}
}

// follow [NODE] [REGION] updates mirrors. Without arguments, it updates all mirrors on all nodes.
func (d *dialogue) follow(args []string) {
	for _, n := range d.w.allNodes() {
		for _, origin := range d.w.regionNames() {
			if origin != n.region.name && (len(args) < 1 || args[0] == n.id) && (len(args) < 2 || args[1] == origin) {
				n.syncMirror(origin)
			}
		}
	}
}

// packetFilter selects messages by their receiver (to=NODE) or their origin (of=REGION).
func (d *dialogue) packetFilter(args []string) func(packet) bool {
	to := argValue(args, "to")
	of := argValue(args, "of")
	kind := d.intOrDefault(argValue(args, "kind"), 0)
	return func(p packet) bool {
		s, err := d.w.openCached(p.data, d.w.fed.Document)
		return (to == "" || p.to == to || d.w.nodes[p.to].region.name == to) && (of == "" || err == nil && s.Origin == of) &&
			(kind == 0 || err == nil && int(s.Kind) == kind)
	}
}

func (d *dialogue) deliver(args []string) { d.w.deliver(d.packetFilter(args)) }

// drop [to=NODE] [of=REGION] [kind=KIND] discards in-flight messages.
func (d *dialogue) drop(args []string) {
	selects := d.packetFilter(args)
	before := len(d.w.inFlight)
	d.w.inFlight = slices.DeleteFunc(d.w.inFlight, selects)
	d.w.logEvent("%d messages are lost", before-len(d.w.inFlight))
}

// commit [REGION…] [at=NODE] commits the proposals. All voters apply them, or only NODE.
func (d *dialogue) commit(args []string) {
	at := argValue(args, "at")
	for _, r := range d.w.regionNames() {
		z := d.w.regions[r]
		if len(args) > 0 && args[0] != r {
			continue
		}
		z.commit()
		for _, n := range z.nodes {
			if n.isUp() && (at == "" || at == n.id) {
				n.apply()
			}
		}
	}
}

// lose REGION discards the region's uncommitted proposals.
func (d *dialogue) lose(args []string) {
	z, _ := d.lookupRegion(args[0])
	d.w.logEvent("%d proposals are lost", len(z.proposed))
	z.proposed = nil
}

func (d *dialogue) apply(args []string) { d.lookupNode(args[0]).apply() }

func (d *dialogue) crash(args []string) { d.lookupNode(args[0]).crash() }

func (d *dialogue) start(args []string) { d.lookupNode(args[0]).start() }

func (d *dialogue) leader(args []string) { d.w.elect(d.lookupNode(args[0])) }

func (d *dialogue) tick(args []string) {
	seconds := 1
	if len(args) > 0 {
		seconds = d.intOrDefault(args[0], 1)
	}
	d.w.tick(0) // a leader notices what is missing at one tick, and asks for it at the next
	for range seconds {
		d.w.tick(1000)
	}
}

func (d *dialogue) exchange(args []string) {
	d.w.exchange(d.lookupNode(args[0]), d.lookupNode(args[1]))
}

// settle updates mirrors, delivers messages and commits proposals until nothing changes.
func (d *dialogue) settle([]string) {
	for range 100 {
		size := d.w.transcript.Len()
		d.follow(nil)
		moved := d.w.deliver(func(packet) bool { return true })
		d.commit(nil)
		if moved == 0 && d.w.transcript.Len() == size {
			return
		}
	}
	d.t.Fatal("the world does not settle")
}

// fork REGION NAME at=SIZE gives the region a second ledger with the same first SIZE entries.
func (d *dialogue) fork(args []string) {
	z, _ := d.lookupRegion(args[0])
	d.w.createFork(z, args[1], int64(d.intOrDefault(argValue(args, "at"), 0)))
}

// rewrite REGION NAME size=SIZE outcome|time makes a sealed fork of SIZE entries whose last entry is forged.
func (d *dialogue) rewrite(args []string) {
	z, _ := d.lookupRegion(args[0])
	change := forgeResultCode
	if slices.Contains(args, "time") {
		change = forgeLogTime
	}
	d.w.publishCheckpoint(z, d.w.createForgedFork(z, args[1], int64(d.intOrDefault(argValue(args, "size"), 0)), change).Checkpoint())
}

// lie REGION size=SIZE state|time makes the region sign a second, false checkpoint for a size.
func (d *dialogue) lie(args []string) {
	z, fork := d.lookupRegion(args[0])
	src := z.servedLedger(d.w, fork)
	size := int64(d.intOrDefault(argValue(args, "size"), 0))
	for _, s := range src.checkpoints {
		if s.Size != size && !slices.Contains(args, "unsealed") {
			continue
		}

		c := s.Checkpoint()
		switch {
		case slices.Contains(args, "state"):
			c.State[0]++
		case slices.Contains(args, "time"):
			c.TimeMillis++
		case slices.Contains(args, "unsealed"):
			c.Size = size
		}

		d.w.publishCheckpoint(z, c)
		return
	}

	d.t.Fatalf("%s has no seal of %d entries", args[0], size)
}

// serve REGION/FORK NODE… makes these nodes follow the fork from its beginning.
func (d *dialogue) serve(args []string) {
	z, fork := d.lookupRegion(args[0])
	for _, id := range args[1:] {
		d.lookupNode(id).followFork(z, fork)
	}
}

// restore FROM TO replaces all state of node TO with a snapshot of node FROM.
func (d *dialogue) restore(args []string) {
	from, to := d.lookupNode(args[0]), d.lookupNode(args[1])
	dir := filepath.Join(d.t.TempDir(), "snapshot")
	d.w.mustSucceed(from.store.Checkpoint(dir))
	st, err := store.OpenMemory(dir)
	d.w.mustSucceed(err)
	d.w.mustSucceed(fsm.Check(d.t.Context(), st, fsm.Config{Region: to.region.name}, func(string, int64, int64) {}))
	to.crash()
	to.store, to.mirrors = st, map[string]*testMirror{}
	to.start()
}

// replay to=NODE of=REGION kind=KIND delivers all earlier messages again.
func (d *dialogue) replay(args []string) {
	selects := d.packetFilter(args)
	n := d.lookupNode(argValue(args, "to"))
	seen := map[string]bool{}
	count := 0
	for _, p := range slices.Clone(d.w.sent) {
		p.to = n.id
		if !seen[string(p.data)] && selects(p) {
			seen[string(p.data)] = true
			count++
			n.step(attest.Received{Data: p.data})
		}
	}

	d.w.logEvent("%d messages came again", count)
}

// retired to=NODE delivers all earlier messages again, labeled with the previous document.
func (d *dialogue) retired(args []string) {
	n := d.lookupNode(argValue(args, "to"))
	for _, p := range slices.Clone(d.w.sent) {
		m, err := attest.DecodeMessage(p.data)
		d.w.mustSucceed(err)
		m.Document--
		n.step(attest.Received{Data: m.Encode()})
	}
	d.status([]string{n.id})
}

// garbage to=NODE delivers malformed messages, and all earlier messages with one bit flipped.
func (d *dialogue) garbage(args []string) {
	n := d.lookupNode(argValue(args, "to"))
	for _, data := range [][]byte{
		nil, {1}, {9, 9}, []byte("hello"), bytes.Repeat([]byte{1}, attest.MessageBytesMax+1),
	} {
		n.step(attest.Received{Data: data})
	}

	for _, p := range slices.Clone(d.w.sent) {
		data := slices.Clone(p.data)
		data[len(data)/2] ^= 1
		n.step(attest.Received{Data: data})
	}

	d.status([]string{n.id})
}

// locks [NODE…] prints the locks of regions.
func (d *dialogue) locks(args []string) {
	for _, n := range d.w.allNodes() {
		if len(args) > 0 && !slices.Contains(args, n.id) || !n.isUp() {
			continue
		}

		var parts []string
		for _, origin := range d.w.regionNames() {
			if size := n.lockSize(origin); size > 0 {
				parts = append(parts, fmt.Sprintf("%s at %d", origin, size))
			}
		}

		if len(parts) == 0 {
			parts = []string{"nothing"}
		}
		d.w.logEvent("%s is bound to %s", n.id, strings.Join(parts, ", "))
	}
}

func (d *dialogue) status(args []string) {
	n := d.lookupNode(args[0])
	st := n.machine.Status()
	d.w.logEvent("%s: leading %v, %d seals attested with %d entries, %d waiting; %d messages, %d invalid, %d of other documents, %d useless",
		n.id, st.Leading, st.Certified, st.Size, st.Waiting, st.Counts.Received, st.Counts.Invalid, st.Counts.Other, st.Counts.Useless)
	for _, r := range st.Regions {
		d.w.logEvent("  %s: evidence %v, voted %d, attested %d, waiting %d, missing %d, refuses %q, refused %q, diverged %q",
			r.Region, r.Evidence, r.Voted, r.Certified, r.Waiting, r.Missing, r.Refuses, r.Refused, r.Diverged)
	}
}

// retry [seconds=COUNT] lets time pass, and runs the exchanges that the leaders start.
func (d *dialogue) retry(args []string) {
	d.w.startedExchanges = nil
	d.w.tick(0) // as in tick
	for range d.intOrDefault(argValue(args, "seconds"), 10) {
		d.w.tick(1000)
		d.w.runExchanges()
	}
}

// wait NODE makes a client wait for a certificate of the node's whole ledger, and runs the exchanges that this starts.
func (d *dialogue) wait(args []string) {
	n := d.lookupNode(args[0])
	n.step(attest.Awaited{Size: n.state.Size()})
	d.w.runExchanges()
}

// ahead REGION SECONDS sets the leader's clock ahead.
func (d *dialogue) ahead(args []string) {
	z, _ := d.lookupRegion(args[0])
	z.clockSkewMillis = int64(d.intOrDefault(args[1], 0)) * 1000
}

// repropose REGION ORIGIN commits the last command about the origin again.
func (d *dialogue) repropose(args []string) {
	z, _ := d.lookupRegion(args[0])
	z.proposed = append(z.proposed, d.w.lastCommands[args[0]+" "+args[1]])
}

// oldvote REGION ORIGIN makes a vote for the latest checkpoint under the previous document.
func (d *dialogue) oldVote(args []string) {
	z, _ := d.lookupRegion(args[0])
	origin, _ := d.lookupRegion(args[1])
	src := origin.servedLedger(d.w, "")
	note := d.w.notes[string(src.checkpoints[len(src.checkpoints)-1].Body())]
	z.proposed = append(z.proposed, fsm.EncodeVote(args[1], d.w.fed.Document.Version-1, note, nil))
}

// colluders REGION… makes these regions cosign everything from now on.
func (d *dialogue) colluders(args []string) { d.w.colluders = args }

// certificates REGION publishes every certificate that can be made from all cosignatures.
func (d *dialogue) certificates(args []string) {
	for _, note := range d.w.certs[args[0]] {
		data := (&attest.Message{Kind: attest.KindCertificate, Document: d.w.fed.Document.Version, Payload: note}).Encode()
		d.w.logEvent("%s: publish certificates: %s", args[0], d.w.describe(data))
		d.w.publish(args[0], attest.Topic{Name: attest.TopicCertificates}, data)
	}
	d.w.logEvent("contradicting: %q", d.w.conflictingCertificates())
}
