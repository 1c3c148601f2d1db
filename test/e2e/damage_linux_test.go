package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

// damageTarget is in the proof that the tests damage, if a file has it.
const damageTarget = "flipme25"

// damages changes the content of a file at a position.
func damages() map[string]func(content []byte, at int) []byte {
	const page = 4 << 10
	return map[string]func([]byte, int) []byte{
		"flip a bit": func(content []byte, at int) []byte {
			content[at] ^= 1
			return content
		},
		"zero a page": func(content []byte, at int) []byte {
			from := at / page * page
			clear(content[from:min(from+page, len(content))])
			return content
		},
		"truncate": func(content []byte, at int) []byte { return content[:at] },
	}
}

// damageFile damages the part of a file that matters most, or else the middle of what is in use.
func damageFile(t *testing.T, path string, damage func([]byte, int) []byte) {
	t.Helper()
	content := check.Must(os.ReadFile(path))

	at := len(bytes.TrimRight(content, "\x00")) / 2
	for _, text := range []string{"LastVoteTerm", "MinIndex", damageTarget} {
		if found := bytes.LastIndex(content, []byte(text)); found >= 0 {
			at = found
		}
	}
	check.NoError(t, os.WriteFile(path, damage(content, at), 0o600))
}

// filesByKind returns the latest file of each kind in a data directory. Files of one kind differ only in numbers.
func filesByKind(t *testing.T, dataDir string) map[string]string {
	t.Helper()
	numbers := regexp.MustCompile(`[0-9]+`)
	kinds := map[string]string{}
	check.NoError(t, fs.WalkDir(os.DirFS(dataDir), ".", func(name string, file fs.DirEntry, err error) error {
		if err == nil && file.Type().IsRegular() && check.Must(file.Info()).Size() > 0 {
			kinds[numbers.ReplaceAllString(name, "N")] = name
		}
		return err
	}))
	return kinds
}

// submitTargets gets 50 proofs acknowledged in one batch.
func submitTargets(t *testing.T, agent *workload.Agent, region string) {
	t.Helper()
	var steps []workload.Step
	for i := range 50 {
		steps = append(steps, workload.OpenStep(region, fmt.Sprint("flipme", i)))
	}
	check.Must(agent.SubmitAll(t.Context(), steps))
}

// crashedRegion is a stopped region whose last proofs are only on the disks of two voters.
type crashedRegion struct {
	*Region
	intact, damaged, lagging *Node
	acked                    []workload.Acked
	inputs                   map[int64]string // a text in the input of a call, by its ledger index
}

func crashWithLaggingVoter(t *testing.T) crashedRegion {
	t.Helper()
	r := bootstrapRegion(t)
	var record workload.Record
	agent := r.Agent("agent", &record, r.Voters...)
	key, _ := r.Key("caller")
	url := r.Voters[0].Ready.HTTP
	r.MustBizra("access", "register", "--owner", "shop", "caller="+key, "--operator-key", r.Operator, "--node", url)
	callWithAttachment := func(session, url string) {
		r.MustBizra("session", "step", session, "--key", key, "--agent-id", "caller", "--node", url,
			"--command", "echo "+session)
	}

	// An erasure causes a Raft snapshot, and a restart makes Pebble write a table.
	callWithAttachment("kept", url)
	inputs := map[int64]string{ledgerSize(t, r.Voters[0]) - 1: "echo kept"}
	callWithAttachment("erased", url)
	r.MustBizra("ledger", "erase", "--session", "erased", "--yes", "--operator-key", r.Operator, "--node", url)
	for _, v := range r.Voters {
		check.Eventually(t, Patience, v.Name+" takes a snapshot", func() bool {
			return exists(filepath.Join(v.DataDir, "snapshots", "pointer"))
		})
		v.Stop()
		v.Start()
		v.AwaitReady()
	}

	crashed := crashedRegion{Region: r, intact: r.Leader(), inputs: inputs}
	followers := r.Others(crashed.intact)
	crashed.damaged, crashed.lagging = followers[0], followers[1]
	crashed.lagging.Stop()

	callWithAttachment("staged", crashed.intact.Ready.HTTP)
	inputs[ledgerSize(t, crashed.intact)-1] = "echo staged"
	agent.Client = clientOf(t, []*Node{crashed.intact})
	submitTargets(t, agent, r.Name)
	crashed.damaged.Kill()
	crashed.intact.Kill()

	crashed.acked = record.Acked()
	return crashed
}

// clone copies the voters. The copies have the same keys, so each clone needs a loopback address of its own.
func (c crashedRegion) clone(t *testing.T, number int64) crashedRegion {
	t.Helper()
	r := &Region{t: t, binary: c.binary, Dir: t.TempDir(), Name: c.Name, Operator: c.Operator}
	t.Cleanup(r.cleanUp)

	cloneVoter := func(v *Node) *Node {
		n := r.Add(filepath.Join(r.Dir, v.Name))
		if _, said, code := Run(t, "", "cp", "-a", v.DataDir, n.DataDir); code != 0 {
			t.Fatalf("copy the data directory: %s", said)
		}
		n.listen = fmt.Sprintf("/ip4/127.0.94.%d/tcp/0", number)
		return n
	}
	return crashedRegion{r, cloneVoter(c.intact), cloneVoter(c.damaged), cloneVoter(c.lagging), c.acked, c.inputs}
}

// awaitReadyOrExit reports whether a node that was started can serve. Otherwise it has ended by itself.
func awaitReadyOrExit(t *testing.T, n *Node) (isReady bool) {
	t.Helper()
	Await(t, "wait until "+n.Name+" can serve or has ended", func(ctx context.Context) error {
		ready, err := n.Process().Ready(ctx)
		if err == nil {
			n.Ready = ready
			status, err := n.Status(ctx)
			isReady = err == nil && status.Ready
		}

		if isReady || hasExited(n) {
			return nil
		}
		return errors.New("it is not ready")
	})
	return isReady
}

func hasExited(n *Node) bool {
	select {
	case <-n.Process().Exited():
		return true
	default:
		return false
	}
}

// The damaged voter and the lagging one start first, and are a majority. Whatever they do, the acknowledged proofs must
// survive, and the intact voter must be able to return.
func TestDamagedVoter_LosesNoAcknowledgedProof(t *testing.T) {
	t.Parallel()
	original := crashWithLaggingVoter(t)
	kinds := filesByKind(t, original.damaged.DataDir)
	t.Logf("kinds of files: %v", slices.Sorted(maps.Keys(kinds)))
	for _, kind := range []string{
		"raft/raft.db", "raft/wal/N-N.wal", "snapshots/pointer", "state/N.sst",
		"attachments/staged/N", "attachments/N", "attachments/N-N-N", "attachments/manifest",
	} {
		if kinds[kind] == "" {
			t.Fatalf("the voter has no file of the kind %s", kind)
		}
	}

	// A run mostly waits for elections, so more run at once than `go test` would allow.
	var clones atomic.Int64
	var running sync.WaitGroup
	slots := make(chan struct{}, 4)
	for kind, file := range kinds {
		for how, damage := range damages() {
			running.Go(func() {
				slots <- struct{}{}
				defer func() { <-slots }()

				t.Run(kind+": "+how, func(t *testing.T) {
					r := original.clone(t, clones.Add(1))
					damageFile(t, filepath.Join(r.damaged.DataDir, file), damage)
					r.checkSurvives(t, kind)
				})
			})
		}
	}
	running.Wait()
}

// checkSurvives starts the voters of a clone, the intact one last. kind says which file is damaged. With a damaged
// Raft log, its voter must stay down.
func (c crashedRegion) checkSurvives(t *testing.T, kind string) {
	logIsDamaged := strings.HasSuffix(kind, ".wal")
	if logIsDamaged {
		if _, said, code := c.Bizra("ledger", "audit", "--data-dir", c.damaged.DataDir); code == 0 {
			t.Errorf("the audit accepts the damaged log: %s", said)
		}
	}

	c.lagging.Start()
	c.damaged.StartUnready("--join", c.lagging.Ready.Address)
	if awaitReadyOrExit(t, c.damaged) {
		if logIsDamaged {
			t.Error("the voter serves with a damaged log")
		}
		if strings.HasPrefix(kind, "attachments/") {
			countFailedReads(t, c.damaged, c.inputs)
		}
	} else {
		code := c.damaged.AwaitExit()
		said := c.damaged.logTail(1)
		t.Logf("the damaged voter ended with exit code %d: %s", code, said)

		hasAdvice := strings.Contains(c.damaged.Log(), "bizra invite voter --replace")
		if strings.Contains(c.damaged.Log(), "goroutine ") || (logIsDamaged && (code != rejectedExit || !hasAdvice)) {
			t.Error("want no panic, and for a damaged log a rejection that says what to do")
		}
	}

	c.intact.Start("--join", c.lagging.Ready.Address)
	c.intact.AwaitReady()
	c.lagging.AwaitReady()
	checkVoters(t, []*Node{c.intact, c.lagging}, c.acked)
	checkServesInputs(t, c.intact, c.inputs)
	checkServesInputs(t, c.lagging, c.inputs)
	check.NoError(t, datadir.Rejection(c.intact.DataDir), datadir.Rejection(c.lagging.DataDir))
}

func TestDamagedVoter_OnlyVoterIsRecovered(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	voter := r.Voters[0]
	var record workload.Record
	agent := r.Agent("agent", &record, voter)
	submitTargets(t, agent, r.Name)
	voter.Stop()

	log := filesByKind(t, voter.DataDir)["raft/wal/N-N.wal"]
	damageFile(t, filepath.Join(voter.DataDir, log), damages()["flip a bit"])
	voter.StartUnready()
	code := voter.AwaitExit()
	if said := voter.Log(); code != rejectedExit || !strings.Contains(said, "bizra region recover") || strings.Contains(said, "--replace") {
		t.Errorf("the voter ended with exit code %d, want %d and only the advice to recover", code, rejectedExit)
	}

	_, said, code := recoveryDrill{t, r, voter, []string{"--yes"}}.run()
	if code != 0 || !strings.Contains(said, "Raft log is damaged") {
		t.Fatalf("recover ended with %d and said %q, want it to report the damage and succeed", code, said)
	}

	voter.Start()
	reopen(r, voter)
	mustAck(t, agent, workload.OpenStep(r.Name, "after"))
	checkDisks(t, r, r.Voters, record.Acked())
}
