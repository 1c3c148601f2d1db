package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/workload"
)

// Small limits, so that a few hundred proofs exceed the entries that the log keeps.
const (
	snapshotEntries = 24
	trailingEntries = 4
)

// installStage is a point during the installation of a received snapshot. It can be recognized by the files in the data
// directory.
type installStage struct {
	name string
	seen func(dataDir string) bool
	// finished means that a start after this moment must complete the installation. Otherwise it must drop the received
	// snapshot.
	finished bool
}

func installStages() []installStage {
	received := func(dataDir string) bool {
		found, err := filepath.Glob(filepath.Join(dataDir, "snapshots", "incoming-*.pointer"))
		return err == nil && len(found) > 0
	}
	marked := func(dataDir string) bool { return exists(filepath.Join(dataDir, "snapshots", "swap")) }
	return []installStage{
		{"received, not marked yet", func(dataDir string) bool { return received(dataDir) && !marked(dataDir) }, false},
		{"marked", marked, true},
		{
			"the old state is moved away",
			func(dataDir string) bool {
				return marked(dataDir) && exists(filepath.Join(dataDir, "snapshots", "replaced"))
			},
			true,
		},
	}
}

func TestRaftSnapshot_InstallSurvivesKill(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t, "--snapshot-entries", fmt.Sprint(snapshotEntries), "--trailing-entries", fmt.Sprint(trailingEntries), "--seal-interval", "50ms")
	var record workload.Record
	slow := r.Voters[2]
	agent := r.Agent("agent", &record, r.Voters[0], r.Voters[1])
	w, err := agent.Open(t.Context(), "long")
	if err != nil {
		t.Fatal(err)
	}

	for _, m := range installStages() {
		hit := false
		for attempt := 1; attempt <= 8 && !hit; attempt++ {
			slow.AwaitSize(int64(record.Len()))
			slow.Kill()
			truncateLogs(t, w, r.Others(slow))
			if hit = killAt(t, slow, m); hit {
				t.Logf("killed when %s, in attempt %d", m.name, attempt)
				checkHalfway(t, r, slow, m)
			}

			log, started := len(slow.Log()), time.Now()
			slow.Start()
			slow.AwaitSize(int64(record.Len()) + 1) // and the genesis entry
			if hit {
				checkResumed(t, slow, m, slow.Log()[log:], started)
			}
		}

		if !hit {
			t.Errorf("no kill fell into the moment: %s", m.name)
		}
	}

	// Once more without an interruption.
	slow.Kill()
	truncateLogs(t, w, r.Others(slow))
	log := len(slow.Log())
	slow.Start()
	slow.AwaitSize(int64(record.Len()) + 1)
	slow.AwaitLog(log, "Installed remote snapshot")
	checkVoters(t, r.Voters, record.Acked())
	checkDisks(t, r, r.Voters, record.Acked())
}

// truncateLogs submits proofs until each running voter has taken two more snapshots. After the second one, their logs
// no longer contain the entries that the stopped voter needs next.
func truncateLogs(t *testing.T, w *workload.Walk, up []*Node) {
	t.Helper()
	taken := make([]int, len(up))
	last := make([]string, len(up))
	for i, v := range up {
		last[i] = pointerOf(t, v)
	}

	steps := 0
	for slices.Min(taken) < 2 {
		if _, err := w.Step(t.Context()); err != nil {
			t.Fatal(err)
		}

		for i, v := range up {
			if now := pointerOf(t, v); now != last[i] {
				last[i] = now
				taken[i]++
			}
		}

		steps++
		if steps > 1000 {
			t.Fatalf("%d proofs and no snapshot: %v were taken", steps, taken)
		}
	}
}

// pointerOf returns the record of a voter's last snapshot.
func pointerOf(t *testing.T, n *Node) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(n.DataDir, "snapshots", "pointer"))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return string(b)
}

// killAt starts the voter, which receives a snapshot, and kills it at the given moment. It reports whether the files in
// the data directory show that this succeeded.
func killAt(t *testing.T, n *Node, m installStage) bool {
	t.Helper()
	n.StartUnready()
	came := busyWait(10*time.Second, func() bool { return m.seen(n.DataDir) })
	n.Kill()
	if !came {
		t.Logf("%s: the moment was not seen", m.name)
		return false
	}
	return m.seen(n.DataDir)
}

// checkHalfway runs fsck on the data directory after the kill. The old state must be valid, and a half-installed
// snapshot must not be reported as damage.
func checkHalfway(t *testing.T, r *Region, n *Node, m installStage) {
	t.Helper()
	out, errOut, code := r.Bizra("ledger", "audit", "--data-dir", n.DataDir)
	if m.finished && (code == 0 || !strings.Contains(errOut, "start its node once")) || !m.finished && code != 0 {
		t.Errorf("killed when %s, fsck says (exit code %d):\n%s%s", m.name, code, out, errOut)
	}
}

// checkResumed checks how the node continued after the kill.
func checkResumed(t *testing.T, n *Node, m installStage, log string, started time.Time) {
	t.Helper()
	if finished := strings.Contains(log, "completing the installation of a received snapshot"); finished != m.finished {
		t.Errorf("killed when %s, the next start went on with the swap: %v\n%s", m.name, finished, log)
	}

	// The leader got no response, so it sends the snapshot again. Newer files belong to that installation.
	for _, name := range []string{"swap", "replaced"} {
		left, err := os.Stat(filepath.Join(n.DataDir, "snapshots", name))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		if err == nil && left.ModTime().Before(started) {
			t.Errorf("killed when %s, %s is still there after the next start", m.name, name)
		}
	}
}
