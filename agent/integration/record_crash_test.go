package integration_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/test/kit/check"
)

// With these variables, the test binary is the hook, and kills itself at the n-th point of a run.
const (
	crashAt      = "BIZRA_TEST_CRASH_AT" // 0: never
	crashHome    = "BIZRA_TEST_CRASH_HOME"
	crashService = "BIZRA_TEST_CRASH_SERVICE" // if set, it submits the outbox instead
)

// runCrashingHook runs the hook in the test binary.
func runCrashingHook() int {
	at, err := strconv.Atoi(os.Getenv(crashAt))
	if err != nil {
		return agentcli.ExitFailed
	}

	reached := func(string) {
		at--
		if at == 0 {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		}
	}
	h, err := governtest.Open(os.Getenv(crashHome))
	if err != nil {
		return agentcli.Block(os.Stderr, err.Error())
	}
	h.Store.Reached = reached

	if os.Getenv(crashService) != "" {
		// It submits and scrubs as the service does, and then ends.
		if _, err := h.Flush(context.Background()); err != nil {
			return agentcli.Block(os.Stderr, err.Error())
		}
		return agentcli.ExitDone
	}

	h.Outbox().SubmitTimeout = record.Timeout // a slow machine must reach all points too
	return hook.Run(context.Background(), hook.Options{
		Dir:      h.Dir,
		Home:     h.Home,
		Governor: h.Governor,
		Caller:   relay.Caller{CLI: agentcli.Claude},
		In:       os.Stdin,
		Out:      os.Stdout,
		Err:      os.Stderr,
	})
}

func TestMain(m *testing.M) {
	if os.Getenv(crashAt) != "" {
		os.Exit(runCrashingHook()) //nolint:forbidigo // here the test binary is the hook
	}
	m.Run()
}

// runHookProcess runs the hook in its own process. killed is true if it reached its n-th point.
func runHookProcess(t *testing.T, h *governtest.Home, event string, at int) (out string, killed bool) {
	t.Helper()
	c := exec.CommandContext(t.Context(), os.Args[0])
	c.Env = append(os.Environ(), crashAt+"="+strconv.Itoa(at), crashHome+"="+h.Dir)
	c.Stdin = strings.NewReader(event)
	var o, e bytes.Buffer
	c.Stdout, c.Stderr = &o, &e
	err := c.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		status, isWait := exit.Sys().(syscall.WaitStatus)
		if isWait && status.Signaled() && status.Signal() == syscall.SIGKILL {
			return o.String(), true
		}
	}

	if err != nil {
		t.Errorf("the hook ended with %v, want success: %s%s", err, o.String(), e.String())
	}
	return o.String(), false
}

// TestCrash_KilledHookRecordsOnce kills the hook at every point while it records a denial, a call and the end of a
// turn. Afterward, nothing may be lost, doubled or reordered.
func TestCrash_KilledHookRecordsOnce(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	kills := 0
	for _, event := range []struct{ name, before, text, want string }{
		{"denial", "", governtest.BashBefore("%s", "t1", governtest.DeniedCommand), "computing!FATE_VIOLATION"},
		{"call", governtest.BashBefore("%s", "t2", "ls"), governtest.BashAfter("%s", "t2", "ls", governtest.SuccessOutput), "computing=done"},
		{"end", governtest.BashBefore("%s", "t3", "ls"), governtest.StopEvent("%s"), "computing"},
	} {
		for at, killed := 1, true; killed; at++ {
			session := fmt.Sprintf("%s-%d", event.name, at)
			_, seen := readLedgerFrom(t, n, 1<<40)
			if event.before != "" {
				governtest.RunHook(t, h, fmt.Sprintf(event.before, session))
			}
			if _, killed = runHookProcess(t, h, fmt.Sprintf(event.text, session), at); killed {
				kills++
			} else if at < 8 {
				t.Errorf("%s: only %d points", event.name, at-1)
			}

			governtest.Flush(t, h)

			// Before the first point nothing is written, so the event is lost. The end of a turn is reported
			// again when the CLI's session ends.
			if at == 1 || event.name == "end" {
				governtest.RunHook(t, h, fmt.Sprintf(event.text, session))
				governtest.Flush(t, h)
			}
			if proofs, _ := readLedgerFrom(t, n, seen); summarize(proofs) != event.want {
				t.Errorf("%s, killed at point %d: the ledger has %s, want %s",
					event.name, at, summarize(proofs), event.want)
			}
		}
	}

	if kills < 21 {
		t.Errorf("only %d kills", kills)
	}
}

// TestCrash_KilledServiceSubmitsOnce kills the submitter at every point of a batch with several sessions, and of the
// scrubbing after it.
func TestCrash_KilledServiceSubmitsOnce(t *testing.T) {
	check.E2E(t)

	t.Setenv(crashService, "1")
	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	for at, killed := 1, true; killed; at++ {
		_, seen := readLedgerFrom(t, n, 1<<40)
		want := queueTurns(t, h, fmt.Sprint("k", at))
		if _, killed = runHookProcess(t, h, "", at); !killed && at < 8 {
			t.Errorf("only %d points", at-1)
		}
		governtest.Flush(t, h)
		wantSessions(t, n, seen, want, fmt.Sprint("killed at point ", at))
	}
}

func checkCalls(t *testing.T, n *nodetest.Node, sessions, calls int) {
	t.Helper()
	perSession := map[string][]recordedProof{}
	for _, p := range readLedger(t, n) {
		perSession[p.session] = append(perSession[p.session], p)
	}

	if len(perSession) != sessions {
		t.Errorf("%d sessions, want %d", len(perSession), sessions)
	}

	for session, proofs := range perSession {
		seen := map[any]int{}
		for _, p := range proofs {
			if p.code != "SUCCESS" {
				t.Errorf("%s: %s to %s", session, p.code, p.to)
			}
			if meta, ok := p.data["meta"].(map[string]any); ok && p.to == outbox.StateComputing {
				seen[meta["call"]]++
			}
		}

		for call, times := range seen {
			if times != 1 {
				t.Errorf("%s: call %v is there %d times", session, call, times)
			}
		}

		if len(seen) != calls {
			t.Errorf("%s: %d calls, want %d: %s", session, len(seen), calls, summarize(proofs))
		}
	}
}

// TestCrash_ConcurrentHooksRecordOnce runs many hook processes of several sessions at the same time, and kills some.
// The ledger must have each call exactly once.
func TestCrash_ConcurrentHooksRecordOnce(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	const sessions, calls = 3, 4
	var wg sync.WaitGroup
	for s := range sessions {
		for c := range calls {
			wg.Go(func() {
				session, call := fmt.Sprintf("s%d", s), fmt.Sprintf("t%d-%d", s, c)
				runHookProcess(t, h, governtest.BashBefore(session, call, "ls"), 0)
				if out, killed := runHookProcess(t, h, governtest.BashAfter(session, call, "ls", governtest.SuccessOutput), 3+c); !killed && out != "{}\n" {
					t.Errorf("the result of %s got the answer %q, want no opinion", call, out)
				}
			})
		}
	}

	wg.Wait()
	governtest.Flush(t, h)
	checkCalls(t, n, sessions, calls)
}

// TestCrash_DuplicateEventsRecordOnce sends each message from two processes at once. One is killed before or after its
// commit, or while it submits. The log and the ledger must have each call exactly once.
func TestCrash_DuplicateEventsRecordOnce(t *testing.T) {
	check.E2E(t)

	node := startRegion(t)
	h := governtest.NewHome(t, node.URL)
	var kills atomic.Int64
	sendTwice := func(event string, point int) {
		var other sync.WaitGroup
		other.Go(func() { runHookProcess(t, h, event, 0) })
		if _, killed := runHookProcess(t, h, event, point); killed {
			kills.Add(1)
		}
		other.Wait()
	}

	const calls = 6
	var all sync.WaitGroup
	for i := range calls {
		all.Go(func() {
			sendTwice(governtest.BashBefore("s", strconv.Itoa(i), "make"), 1+i%2)
			sendTwice(governtest.BashAfter("s", strconv.Itoa(i), "make", governtest.SuccessOutput), 1+i)
		})
	}
	all.Wait()

	governtest.RunHook(t, h, governtest.StopEvent("s"))
	governtest.Flush(t, h)
	checkCalls(t, node, 1, calls)
	governtest.WantRecords(t, h, 0, slices.Repeat([]string{"make:allow:done"}, calls)...)
	if kills.Load() < calls+2 {
		t.Errorf("%d processes were killed, want at least %d", kills.Load(), calls+2)
	}
}
