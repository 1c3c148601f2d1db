package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestReadmissionWithAMirrorBehind: region d misses the last certificate of c, which then loses its disk. The restored
// voter is a stranger to d, so d needs the proof of another region.
func TestReadmissionWithAMirrorBehind(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b", "c", "d")
	a, b, c, d := f[0], f[1], f[2], f[3]
	agent := c.Agent("planner", &workload.Record{}, c.Voters...)

	// Without b, the first certificate needs the vote of d.
	b.Voters[0].Stop()
	awaitFinality(t, agent, workload.OpenStep("c", "with-d"), Patience, nil)
	d.Voters[0].Stop()
	b.Voters[0].Start("--join", a.Voters[0].Ready.Address)
	awaitFinality(t, agent, workload.OpenStep("c", "without-d"), Patience, nil)

	backup, restored := filepath.Join(c.Dir, "backup"), filepath.Join(c.Dir, "c-2")
	c.MustBizra("ledger", "backup", "--node", c.Voters[0].Ready.HTTP, "--out", backup, "--federation", c.Document)
	c.Voters[0].Kill()
	d.Voters[0].Start("--join", a.Voters[0].Ready.Address)
	b.Voters[0].AwaitReady()
	d.Voters[0].AwaitReady()

	survivor := c.Add(restored)
	flags := []string{"--yes", "--backup", backup, "--federation", c.Document, "--timeout", "1s"}
	recoveryDrill{t, c, survivor, flags}.done()

	// The request reaches only a. The others see the document once a has approved it.
	survivor.Start("--join", a.Voters[0].Ready.Address)
	reopen(c, survivor)
	readmit(t, survivor, 2, operatorOf(a), operatorOf(b), operatorOf(d))
	agent.Client = clientOf(t, []*Node{survivor})
	awaitFinality(t, agent, workload.OpenStep("c", "readmitted"), Patience, nil)
}

// TestInventedEntriesAreNotReadmitted: region d writes another history from an old disk while nobody listens, and asks
// to keep that. All operators approve.
func TestInventedEntriesAreNotReadmitted(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b", "c", "d")
	honest, d, liar := f[:3], f[3], f[3].Voters[0]
	agent := d.Agent("planner", &workload.Record{}, liar)

	liar.Stop()
	if _, said, code := Run(t, "", "cp", "-a", liar.Home, liar.Home+"-old"); code != 0 {
		t.Fatal(said)
	}
	liar.Start("--join", f[0].Voters[0].Ready.Address)
	liar.AwaitReady()
	awaitFinality(t, agent, workload.OpenStep("d", "embarrassing"), Patience, nil)

	for _, r := range f {
		r.Voters[0].Stop()
	}
	move(t, liar.Home, liar.Home+"-true")
	move(t, liar.Home+"-old", liar.Home)
	liar.Start()
	liar.AwaitReady()
	for i := range 5 {
		mustAck(t, agent, workload.OpenStep("d", fmt.Sprint("invented", i)))
	}
	request := keepEverything(t, d, liar)
	liar.Stop()

	for _, r := range honest {
		r.Voters[0].Start()
	}
	for _, r := range honest {
		r.Voters[0].AwaitReady()
	}
	sendAs(t, liar, request, f[0].Voters[0])
	approveDigest(t, d, awaitProposal(t, f[0].Voters[0]), operatorOf(f[0]), operatorOf(f[1]), operatorOf(f[2]))

	// At least two of the three have cosigned the true ledger.
	Await(t, "two regions to refuse the document", func(context.Context) error {
		refusing := 0
		for _, r := range honest {
			shown, _, _ := r.Bizra("federation", "show", "--node", r.Voters[0].Ready.HTTP)
			if strings.Contains(strings.Join(strings.Fields(shown), " "), "there is no proof yet") {
				refusing++
			}
		}
		if refusing < 2 {
			return fmt.Errorf("%d regions refuse it", refusing)
		}
		return nil
	})

	// The refused document blocks no other one.
	agree(t, d, removal("d"), operatorOf(f[0]), operatorOf(f[1]), operatorOf(f[2]))
}

// keepEverything returns the request with which a running voter's region keeps its whole ledger.
func keepEverything(t *testing.T, r *Region, voter *Node) *federation.Readmission {
	t.Helper()
	status, err := voter.Status(t.Context())
	check.NoError(t, err)
	operator, err := pci.LoadKey(r.Operator)
	check.NoError(t, err)

	doc := readDocument(t, r.Document)
	listed, _ := doc.Region(r.Name)
	request := &federation.Readmission{
		Region:    r.Name,
		Keeps:     federation.LedgerPrefix{Entries: status.Ledger.Size},
		LogKey:    fsmtest.Key("new log key").Public(),
		CosignKey: fsmtest.Key("new cosign key").Public(),
		Voter:     listed.Voters[0],
	}
	pci.DecodeHex(request.Keeps.Root[:], status.Ledger.Root)
	check.NoError(t, doc.SignReadmission(request, time.Now().UnixMilli(), operator))
	return request
}

// sendAs sends a request with the node key of a stopped voter.
func sendAs(t *testing.T, from *Node, request *federation.Readmission, to *Node) {
	t.Helper()
	home, err := datadir.Open(from.Home)
	check.NoError(t, err)
	host, err := p2p.NewHost(p2p.Config{Key: home.NodeKey})
	check.NoError(t, err)
	defer host.Close()

	target, err := p2p.ParseAddress(to.Ready.Address)
	check.NoError(t, err)
	check.NoError(t, p2p.Connect(t.Context(), host, target))
	check.NoError(t, amend.SendRequest(t.Context(), host, target.ID, request))
}
