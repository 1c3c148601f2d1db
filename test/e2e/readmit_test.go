package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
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

	c.MustBizra("ledger", "restore", backup, "--data-dir", restored, "--operator-key", c.Operator,
		"--federation", c.Document)
	survivor := c.Add(restored)
	recoveryDrill{t, c, survivor, []string{"--yes", "--backup", backup}}.done()
	survivor.Start("--join", a.Voters[0].Ready.Address)
	survivor.AwaitReady()

	next := filepath.Join(c.Dir, "readmit.json")
	address, _, _ := strings.Cut(survivor.Ready.Address, "/p2p/")
	c.MustBizra("region", "readmit", "--data-dir", restored, "--node", survivor.Ready.HTTP, "--out", next,
		"--address", address)
	agree(t, c, next, operatorOf(a), operatorOf(b), operatorOf(d))

	awaitVersion(t, survivor, 2)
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
	next := keepEverything(t, d, liar)
	liar.Stop()

	for _, r := range honest {
		r.Voters[0].Start()
	}
	for _, r := range honest {
		r.Voters[0].AwaitReady()
	}
	approve(t, d, next, operatorOf(f[0]), operatorOf(f[1]), operatorOf(f[2]))

	// At least two of the three have cosigned the true ledger.
	Await(t, "two regions to refuse the document", func(context.Context) error {
		refusing := 0
		for _, r := range honest {
			shown, _, _ := r.Bizra("federation", "show", "--node", r.Voters[0].Ready.HTTP)
			if strings.Contains(strings.Join(strings.Fields(shown), " "), "nothing proves yet") {
				refusing++
			}
		}
		if refusing < 2 {
			return fmt.Errorf("%d regions refuse it", refusing)
		}
		return nil
	})

	// The refused document blocks no other one.
	removal := readDocument(t, d.Document).Next()
	removal.RemoveRegion("d")
	agree(t, d, saveDocument(t, d, "removal.json", removal), operatorOf(f[0]), operatorOf(f[1]), operatorOf(f[2]))
}

// keepEverything writes the readmission with which a running voter's region keeps its whole ledger.
func keepEverything(t *testing.T, r *Region, voter *Node) (path string) {
	t.Helper()
	status, err := voter.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	keeps := federation.LedgerPrefix{Entries: status.Ledger.Size}
	pci.DecodeHex(keeps.Root[:], status.Ledger.Root)
	h, err := datadir.Open(voter.Home)
	if err != nil {
		t.Fatal(err)
	}

	next, err := recovery.Readmission(h, readDocument(t, r.Document), keeps, nil)
	if err != nil {
		t.Fatal(err)
	}
	return saveDocument(t, r, "readmit.json", next)
}

func saveDocument(t *testing.T, r *Region, name string, doc *federation.Document) (path string) {
	t.Helper()
	path = filepath.Join(r.Dir, name)
	if err := os.WriteFile(path, doc.Canonical(), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
