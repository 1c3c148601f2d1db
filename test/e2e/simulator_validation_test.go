//go:build drills && linux

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/geo"
	"github.com/bizra/bizra/sim/report"
	"github.com/bizra/bizra/test/kit/netlab"
	"github.com/bizra/bizra/test/kit/workload"
)

// The scenario of both runs. The leader of the first region is killed several times, and restarted each time.
const (
	validationRate     = 40 // proofs per second, in all regions together
	validationDuration = 40 * time.Second
	validationKills    = 7
	validationKillGap  = 5 * time.Second // before each kill
	validationOutage   = 3 * time.Second
)

// What the real run copies from the simulator.
const (
	simulatedNear     = time.Millisecond // one way, inside a region
	simulatedSettle   = 6 * time.Second  // for the nodes to connect
	simulatedTimeout  = 10 * time.Second // for a receipt
	simulatedAgents   = 4                // in each region
	simulatedCallsMax = 12               // in a session
	simulatedChainMax = 9                // proofs in a request
)

// BenchmarkValidation runs one scenario in the simulator and with real processes, and prints the results side by side.
// docs/cluster/simulation.md explains the differences.
func BenchmarkValidation(b *testing.B) {
	for b.Loop() {
		fmt.Println("Simulating the scenario.")
		simulated := simulateValidation(b)

		fmt.Printf("Running it with %d processes for %v.\n", simulated.Nodes, validationDuration)
		run := startValidation(b, simulated)
		run.operate()
		run.print(simulated)
	}
}

// simulation is the part of the simulator's JSON that is compared.
type simulation struct {
	Nodes   int
	Timings []report.Timing
	Traffic report.Traffic
	Regions []struct {
		Name, Place   string
		Entries       int
		CertificateMS float64 `json:"certificate_ms"`
	} `json:"by_region"`
}

func simulateValidation(t testing.TB) *simulation {
	scenario := fmt.Sprintf(`
nodes: 12
regions: 4
voters: 3
locations: [tokyo, hong-kong, cape-town, singapore]
seed: 1
rate: %d
duration: %v
faults: [{kind: crash, target: leaders, position: 1, times: %d, at: %[4]v, every: %[4]v, for: %v}]
`, validationRate, validationDuration, validationKills, validationKillGap, validationOutage)

	path := filepath.Join(t.TempDir(), "validation.yaml")
	if err := os.WriteFile(path, []byte(scenario), 0o600); err != nil {
		t.Fatal(err)
	}

	out, errOut, code := Run(t, "", filepath.Join(builtPrograms(t).dir, "bizra-sim"), "--scenario", path, "--json", "--html=")
	var simulated simulation
	if err := json.Unmarshal([]byte(out), &simulated); err != nil || code != 0 {
		t.Fatalf("bizra-sim: exit %d, %v\n%s%s", code, err, out, errOut)
	}
	return &simulated
}

// validation is the real run. The nodes talk to each other through the mesh, and the agents reach them without delay.
type validation struct {
	t       testing.TB
	regions []*validatedRegion
	mesh    *netlab.Mesh
	traffic packetCounts
	down    atomic.Pointer[Node] // gets no requests
	kills   []time.Time
}

type validatedRegion struct {
	*Region
	clients map[*Node]*client.Client
	agents  []*workload.Agent
	record  workload.Record
	idle    chan *plannedSession // have calls left, and no request in flight

	mu       sync.Mutex
	attested []time.Time // by ledger index: when the first voter reported a certificate that covers the entry
}

type plannedSession struct {
	agent workload.Agent
	walk  *workload.Walk
	left  int // calls
}

func startValidation(t testing.TB, simulated *simulation) *validation {
	var names []string
	for _, r := range simulated.Regions {
		names = append(names, r.Name)
	}
	regions := newFederation(t, Options{Name: "validation"}, names...)

	lab := netlab.NewInCurrentNamespace(t)
	var hosts []*netlab.Host
	var places []string // of each host
	for i, r := range regions {
		for _, v := range r.Voters {
			v.On(lab.Host(v.Name))

			// Only TCP, because QUIC encrypts the framing that packetCounts subtracts.
			v.listen = "/ip4/" + netlab.MeshAddress(len(hosts)) + "/tcp/4420"
			v.flags = nil
			hosts = append(hosts, lab.Host(v.Name))
			places = append(places, simulated.Regions[i].Place)
		}
	}

	run := &validation{t: t}
	model := geo.NewModel()
	run.mesh = lab.Mesh(hosts, func(from, to int) time.Duration {
		if places[from] == places[to] {
			return simulatedNear
		}
		return model.OneWay(places[from], places[to])
	}, run.traffic.add)
	startAll(regions...)

	for _, r := range regions {
		region := &validatedRegion{Region: r, clients: map[*Node]*client.Client{}}
		region.idle = make(chan *plannedSession, validationRate*validationDuration/time.Second)
		for _, v := range r.Voters {
			region.clients[v] = v.Client()
		}
		for i := range simulatedAgents {
			agent := r.Agent(fmt.Sprintf("worker-%d-of-%s", i, r.Name), &workload.Record{}, r.Voters...)
			agent.Record = &region.record // without the registration
			region.agents = append(region.agents, agent)
		}
		run.regions = append(run.regions, region)
	}
	return run
}

// operate runs the workload and the kills, and waits until every proof is attested.
func (run *validation) operate() {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	watching, cancel := context.WithCancel(run.t.Context())
	defer cancel()

	for _, r := range run.regions {
		for _, v := range r.Voters {
			watchers.Go(func() { r.watchCertificates(watching, r.clients[v]) })
		}
	}

	requests, ctx := errgroup.WithContext(watching)
	calls := simulatedCalls(run.t)
	began := time.Now().Add(simulatedSettle)
	sleepUntil(ctx, began)
	run.traffic.counting.Store(true)
	requests.Go(func() error { return run.submitAll(ctx, began, calls, requests) })

	for i := 0; i < validationKills && ctx.Err() == nil; i++ {
		due := began.Add(time.Duration(i+1) * validationKillGap)
		sleepUntil(ctx, due)
		leader := run.regions[0].Leader()
		run.down.Store(leader)
		run.kills = append(run.kills, time.Now())
		leader.Kill()

		sleepUntil(ctx, due.Add(validationOutage))
		leader.Start()
		run.down.Store(nil)
	}

	if err := requests.Wait(); err != nil {
		run.t.Fatalf("%v\nThe processes need two idle cores.", err)
	}
	for _, r := range run.regions {
		Await(run.t, "wait until the proofs of "+r.Name+" are attested", func(context.Context) error {
			_, err := r.attestationTimes()
			return err
		})
	}
	run.traffic.counting.Store(false)
}

func sleepUntil(ctx context.Context, due time.Time) { _ = periodic.Sleep(ctx, time.Until(due)) }

// simulatedCalls returns the tool calls of the simulator's agents.
func simulatedCalls(t testing.TB) (calls workload.Calls) {
	for _, call := range [][2]string{
		{"Read", `{"file_path": "/home/agent/shop/parser.go"}`},
		{"Edit", `{"file_path": "/home/agent/shop/parser.go", "old_string": "i <= n", "new_string": "i < n"}`},
		{"Bash", `{"command": "go test ./..."}`},
		{"Bash", `{"command": "rm /tmp/build.log"}`},
	} {
		const folders = `{"dir": "/home/agent/shop", "project": "/home/agent/shop", "home": "/home/agent"}`
		value, err := pci.Parse(fmt.Appendf(nil, `{"input": %s, "directories": %s}`, call[1], folders), pci.Limits{})
		if err != nil {
			t.Fatal(err)
		}
		calls = append(calls, workload.Call{Tool: call[0], Input: value.At("input"), Directories: value.At("directories")})
	}
	return calls
}

// submitAll sends requests to the regions in turn, each to a random running voter, and does not wait for receipts. A
// request continues an idle session with a chain of calls, or else opens a new one.
func (run *validation) submitAll(
	ctx context.Context, began time.Time, calls workload.Calls, requests *errgroup.Group,
) error {
	draw := rand.New(rand.NewPCG(1, 1))
	for turn, due := 0, began; due.Sub(began) < validationDuration && ctx.Err() == nil; turn++ {
		sleepUntil(ctx, due)
		region := run.regions[turn%len(run.regions)]
		running := slices.DeleteFunc(slices.Clone(region.Voters), func(v *Node) bool { return v == run.down.Load() })

		var session *plannedSession
		proofs := 1
		select {
		case session = <-region.idle:
			proofs = min(session.left, simulatedChainMax)
		default:
			agent := region.agents[draw.IntN(len(region.agents))]
			session = &plannedSession{agent: *agent, left: 1 + draw.IntN(simulatedCallsMax)}
		}

		session.agent.Client = region.clients[running[draw.IntN(len(running))]]
		requests.Go(func() error {
			err := session.submit(ctx, "w"+strconv.Itoa(turn), calls, proofs)
			if err == nil && session.left > 0 {
				region.idle <- session
			}
			return err
		})
		due = due.Add(time.Duration(proofs) * time.Second / validationRate)
	}
	return ctx.Err()
}

// submit opens the session with an ID, or sends a number of calls if it is open.
func (s *plannedSession) submit(ctx context.Context, id string, calls workload.Calls, count int) (err error) {
	ctx, cancel := context.WithTimeout(ctx, simulatedTimeout)
	defer cancel()

	if s.walk == nil {
		s.walk, err = s.agent.Open(ctx, id)
		return err
	}

	s.left -= count
	s.walk.Calls = calls
	_, err = workload.StepAll(ctx, count, s.walk)
	return err
}

// watchCertificates records the region's certificates that a voter reports, also after its restarts.
func (r *validatedRegion) watchCertificates(ctx context.Context, voter *client.Client) {
	for ctx.Err() == nil {
		for event, err := range voter.Events(ctx, client.EventsFrom{Kinds: []string{wire.EventCertificate}}) {
			if err != nil || event.Certificate == nil || event.Certificate.Region != r.Name {
				continue
			}

			r.mu.Lock()
			for int64(len(r.attested)) < event.Certificate.Size {
				r.attested = append(r.attested, time.Now())
			}
			r.mu.Unlock()
		}
	}
}

// attestationTimes returns the time from each proof's submission to its certificate. It fails if one has none yet.
func (r *validatedRegion) attestationTimes() (took []time.Duration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, proof := range r.record.Acked() {
		index := *proof.Receipt.Index
		if index >= int64(len(r.attested)) {
			return nil, fmt.Errorf("entry %d has no certificate", index)
		}
		took = append(took, r.attested[index].Sub(proof.Sent))
	}
	return took, nil
}

// timings returns the durations under the names that the simulator gives them.
func (run *validation) timings() map[string][]time.Duration {
	took := map[string][]time.Duration{}
	for _, r := range run.regions {
		for _, proof := range r.record.Acked() {
			took["receipt"] = append(took["receipt"], proof.At.Sub(proof.Sent))
		}
		attested, _ := r.attestationTimes() // operate has waited for them
		took["attestation"] = append(took["attestation"], attested...)
	}

	for _, killed := range run.kills {
		first, ok := run.regions[0].record.FirstSentAfter(killed)
		if !ok {
			run.t.Fatal("the region acknowledged no proof after its leader was killed")
		}
		took["failover"] = append(took["failover"], first.At.Sub(killed))
	}
	return took
}

// packetCounts counts what the nodes send to each other.
type packetCounts struct {
	counting atomic.Bool
	ip, tcp  atomic.Int64 // bytes of the packets, and of their TCP payload
	records  atomic.Int64 // of TLS
}

// recordOverhead is what TLS 1.3 and yamux add to a write: a record header, a content type, a tag and a frame header.
const recordOverhead = 5 + 1 + 16 + 12

func (c *packetCounts) add(packet []byte) {
	const protocolTCP = 6
	if !c.counting.Load() || packet[9] != protocolTCP {
		return
	}

	segment := packet[4*(packet[0]&0x0f):]
	payload := segment[4*(segment[12]>>4):]
	c.ip.Add(int64(len(packet)))
	c.tcp.Add(int64(len(payload)))

	// A record begins with these bytes. Ciphertext has them only once in 16 MB.
	c.records.Add(int64(bytes.Count(payload, []byte{0x17, 0x03, 0x03})))
}

func (run *validation) print(simulated *simulation) {
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', 0)
	row := func(name string, inSimulator, measured float64) {
		if inSimulator == 0 || measured == 0 {
			run.t.Errorf("%s was not measured: %v in the simulator, %v with processes", name, inSimulator, measured)
		}
		fmt.Fprintf(table, "%s\t%.0f\t%.0f\t%+.0f%%\n", name, inSimulator, measured, 100*(measured/inSimulator-1))
	}
	fmt.Fprintln(table, "\n\tsimulator\tprocesses\tdifference")

	timings := run.timings()
	for _, name := range []string{"receipt", "attestation", "failover"} {
		at := slices.IndexFunc(simulated.Timings, func(t report.Timing) bool { return t.Name == name })
		if at < 0 {
			run.t.Fatalf("the simulator reports no timing %q", name)
		}

		want := simulated.Timings[at]
		got := report.QuantilesOf(timings[name])
		row(name+", count", float64(want.Count), float64(len(timings[name])))
		row(name+", p50 (ms)", want.Took.P50, got.P50)
		row(name+", p99 (ms)", want.Took.P99, got.P99)
	}

	// The simulator's auditor submits proofs of its own, so the two runs differ in their number of entries.
	var simulatedEntries, entries float64
	for i, r := range run.regions {
		simulatedEntries += float64(simulated.Regions[i].Entries)
		entries += float64(r.record.Len())
	}

	perNode := simulated.Traffic.BytesPerNode
	payload := float64(run.traffic.tcp.Load()-recordOverhead*run.traffic.records.Load()) / float64(simulated.Nodes)
	packets := float64(run.traffic.ip.Load()) / float64(simulated.Nodes)
	row("ledger entries", simulatedEntries, entries)
	row("traffic per node, stream payload (kB)", perNode/1000, payload/1000)
	row("the same per entry (bytes)", perNode/simulatedEntries, payload/entries)
	row("with IP, TCP, TLS and yamux (bytes)", perNode/simulatedEntries, packets/entries)

	// The rest explains the differences. It leaves out the first region, whose restarts reset the metrics.
	var means []string
	for i := 1; i < len(run.regions); i++ {
		want := simulated.Regions[i]
		metrics := scrape(run.t, run.regions[i].Leader().Ready.HTTP)
		mean := func(name string) float64 { return 1000 * metrics[name+"_sum"] / metrics[name+"_count"] }
		row("certificate, "+want.Place+" (ms)", want.CertificateMS, mean("bizra_attest_certificate_seconds"))

		attested, _ := run.regions[i].attestationTimes()
		means = append(means, fmt.Sprintf("%s: attestation %.0f ms (p50), Raft commit %.1f ms, apply %.1f ms (means)",
			want.Place, report.QuantilesOf(attested).P50,
			mean("bizra_raft_commit_seconds"), mean("bizra_fsm_apply_seconds")))
	}
	table.Flush()

	fmt.Printf("\n%s\nPackets arrived %.1f ms late (mean).\n",
		strings.Join(means, "\n"), report.Millis(run.mesh.Lateness()))
}
