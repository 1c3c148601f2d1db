package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
	"github.com/bizra/bizra/test/kit/workload"
)

var programsFlag = flag.String("programs", "", "use the programs in this directory, and build none")

// programs contains the paths of the programs under test.
type programs struct{ dir, bizra, hook, guard string }

// build is shared by all tests.
var build struct {
	dir       string
	once      sync.Once
	succeeded bool
}

// builtPrograms returns the programs under test. The first call builds them.
func builtPrograms(t testing.TB) programs {
	t.Helper()
	dir := *programsFlag
	if dir == "" {
		dir = build.dir
		build.once.Do(func() {
			program.Build(t, dir, "bizra", "bizra-hook", "bizra-guard", "bizra-sim")
			build.succeeded = true
		})
		if !build.succeeded {
			t.Fatal("an earlier test could not build the programs")
		}
	}

	return programs{
		dir:   dir,
		bizra: filepath.Join(dir, "bizra"),
		hook:  filepath.Join(dir, "bizra-hook"),
		guard: filepath.Join(dir, "bizra-guard"),
	}
}

func TestMain(m *testing.M) {
	os.Exit(run(m)) //nolint:forbidigo // TestMain has nobody to return an error to
}

func run(m *testing.M) int {
	if !check.E2EEnabled() {
		fmt.Fprintln(os.Stderr, "These are end-to-end tests: set BIZRA_E2E=1 to run them.")
		return 0
	}

	// The programs inherit this process's variables, and one of these would keep them from finding `bizra dev`.
	for _, variable := range []string{"BIZRA_NODE", "BIZRA_CONTEXT", "BIZRA_INVITATION", "BIZRA_TOKEN"} {
		_ = os.Unsetenv(variable) // the name is valid
	}

	if err := detachTerminal(); err != nil {
		fmt.Fprintln(os.Stderr, "detach from the terminal:", err)
		return 1
	}

	dir, err := os.MkdirTemp("", "bizra-e2e-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)

	build.dir = dir
	return m.Run()
}

// detachTerminal gives up the controlling terminal, on which the programs would ask the developer for passphrases.
// The process stays in the foreground process group, so Ctrl-C still stops it and its children.
func detachTerminal() error {
	// Some tests start this binary again as the leader of a new session, with a pseudo-terminal that it must keep.
	// Detaching a session leader would also send SIGHUP to it.
	if session, err := unix.Getsid(0); err != nil || session == os.Getpid() {
		return err
	}

	tty, err := os.Open("/dev/tty")
	if err != nil {
		return nil // there is no terminal
	}
	defer tty.Close()

	return unix.IoctlSetInt(int(tty.Fd()), unix.TIOCNOTTY, 0)
}

// bootstrapRegion creates a region of three voters and waits until all can serve.
func bootstrapRegion(t *testing.T, flags ...string) *Region {
	t.Helper()
	return Bootstrap(t, Options{Flags: flags})
}

// disk is the content of the ledger in a data directory.
type disk struct {
	size    int64
	root    merkle.Hash
	digests map[[32]byte]int // number of entries by digest of the proof
}

// readDisk reads the ledger of a stopped voter.
func readDisk(t *testing.T, dataDir string) disk {
	t.Helper()
	st, err := pebblestore.Open(filepath.Join(dataDir, "state"), pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close()

	l := ledger.View{Reader: st}
	d := disk{digests: map[[32]byte]int{}}
	if d.size, err = l.Size(); err != nil {
		t.Fatal(err)
	}
	if d.root, err = l.Root(d.size); err != nil {
		t.Fatal(err)
	}

	for i := range d.size {
		raw, err := l.Entry(i)
		if err != nil {
			t.Fatal(err)
		}

		e, err := entry.Parse(raw)
		if err != nil {
			t.Fatal(err)
		}
		if e.Envelope != nil {
			d.digests[e.Envelope.Digest()]++
		}
	}

	return d
}

// checkVoters verifies an inclusion proof from every voter for every acknowledged proof, and compares the voters'
// roots. All voters must be running and have the same entries.
func checkVoters(t *testing.T, voters []*Node, acked []workload.Acked) {
	t.Helper()
	if len(acked) == 0 {
		t.Fatal("nothing was acknowledged, so nothing would be checked")
	}

	awaitEqual(t, voters)
	roots := map[int64]string{}
	for _, v := range voters {
		in, err := workload.CheckIncluded(t.Context(), v.Stale(), acked)
		if err != nil {
			t.Fatalf("%s: %v", v.Name, err)
		}
		if in.Proofs != len(acked) {
			t.Errorf("%s proved %d of %d", v.Name, in.Proofs, len(acked))
		}

		for size, root := range in.Roots {
			if other, known := roots[size]; known && other != root {
				t.Errorf("%s has root %s for %d entries, another voter %s", v.Name, root, size, other)
			}
			roots[size] = root
		}
	}

	if len(roots) != 1 {
		t.Errorf("the voters answered for %d sizes, so that not all could be compared: %v", len(roots), roots)
	}
}

// awaitEqual waits until all nodes have the same number of entries and the same root.
func awaitEqual(t *testing.T, nodes []*Node) {
	t.Helper()
	Await(t, "wait until all have the same ledger", func(ctx context.Context) error {
		var first wire.LedgerStatus
		for i, n := range nodes {
			s, err := n.Status(ctx)
			if err != nil {
				return err
			}
			if i == 0 {
				first = s.Ledger
			}
			if s.Ledger.Size != first.Size || s.Ledger.Root != first.Root {
				return fmt.Errorf("%s has %d entries, %s %d", nodes[0].Name, first.Size, n.Name, s.Ledger.Size)
			}
		}

		return nil
	})
}

// checkDisks stops the voters and checks their disks: every acknowledged proof must be there exactly once, and fsck
// must find no fault.
func checkDisks(t *testing.T, r *Region, voters []*Node, acked []workload.Acked) {
	t.Helper()
	awaitEqual(t, voters)
	for _, v := range voters {
		v.Stop()
	}

	var first disk
	for i, v := range voters {
		d := readDisk(t, v.DataDir)
		for digest, n := range d.digests {
			if n != 1 {
				t.Errorf("%s: the proof %x stands in %d entries", v.Name, digest, n)
			}
		}

		for _, a := range acked {
			if d.digests[a.Envelope.Digest()] != 1 {
				t.Errorf("%s lacks the acknowledged proof %x, entry %d", v.Name, a.Envelope.Digest(), *a.Receipt.Index)
			}
		}

		if i == 0 {
			first = d
		}
		if d.size < int64(len(acked)) || d.size != first.size || d.root != first.root {
			t.Errorf("%s has %d entries with root %v, %s %d with %v",
				v.Name, d.size, d.root, voters[0].Name, first.size, first.root)
		}
		r.MustBizra("ledger", "audit", "--data-dir", v.DataDir)
	}
}

// busyWait calls try without a pause until it returns true, to catch a state that lasts only milliseconds. It reports
// whether this happened within the limit.
func busyWait(limit time.Duration, try func() bool) bool {
	for from := time.Now(); time.Since(from) < limit; {
		if try() {
			return true
		}
	}
	return false
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}

// mustAck submits a step that must be accepted.
func mustAck(t *testing.T, a *workload.Agent, s workload.Step) workload.Acked {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	acked, err := a.Submit(ctx, s)
	if err != nil {
		t.Fatal(err)
	}
	return acked
}

// startLoad makes each agent continue its own session until stop is called, in requests of up to chainMax steps. stop
// waits for the pending receipts.
func startLoad(t *testing.T, name string, chainMax int, agents ...*workload.Agent) (stop func()) {
	t.Helper()
	enough := make(chan struct{})
	done := make(chan error, len(agents))
	for _, a := range agents {
		go func() {
			w, err := a.Open(t.Context(), name+"-"+a.Signer.AgentID)
			for n := 0; err == nil; n++ {
				select {
				case <-enough:
					done <- nil
					return
				default:
					_, err = workload.StepAll(t.Context(), 1+n%chainMax, w)
				}
			}

			done <- err
		}()
	}

	return func() {
		t.Helper()
		close(enough)
		for range agents {
			if err := <-done; err != nil {
				t.Errorf("a submitter failed: %v", err)
			}
		}
	}
}

// awaitAcked waits until the given number of proofs is acknowledged.
func awaitAcked(t *testing.T, record *workload.Record, count int) {
	t.Helper()
	Await(t, fmt.Sprintf("wait for %d acknowledgments", count), func(context.Context) error {
		if got := record.Len(); got < count {
			return fmt.Errorf("%d so far", got)
		}
		return nil
	})
}

// logRecoveryTime logs how long a recovery took.
func logRecoveryTime(t *testing.T, what string, took time.Duration) {
	t.Helper()
	t.Logf("recovered: %-74s %6.1f s", what, took.Seconds())
}

// errUnless returns an error for [Await] unless a condition holds.
func errUnless(holds bool) error {
	if holds {
		return nil
	}
	return errors.New("not yet")
}
