package service

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
)

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// countWakeups returns the voluntary context switches of all threads of this process.
func countWakeups(t *testing.T) float64 {
	t.Helper()
	var usage syscall.Rusage
	mustSucceed(t, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return float64(usage.Nvcsw)
}

// expectFewWakeups waits for five seconds with at most 10 wakeups a second. A timer costs about five each time. A busy
// machine adds some, so the best of several tries counts.
func expectFewWakeups(t *testing.T) {
	t.Helper()
	const window, perSecondMax = 5 * time.Second, 10

	var rates []float64
	for range check.Patience / window {
		before := countWakeups(t)
		<-time.After(window)
		rate := (countWakeups(t) - before) / window.Seconds()
		if rate <= perSecondMax {
			return
		}
		rates = append(rates, rate)
	}
	t.Errorf("the idle service wakes %.0f times a second, want at most %d: a timer polls", rates, perSecondMax)
}

// certifyCall makes a call, and waits until the ledger has grown and a certificate covers all of it.
func certifyCall(t *testing.T, dir homedir.Dir, id string) {
	t.Helper()
	region, err := client.New(client.Config{URLs: []string{dir.URL()}})
	mustSucceed(t, err)
	defer region.Close()

	before, err := region.Status(t.Context())
	mustSucceed(t, err)
	sendHookEvent(t, dir, id, "rm -rf /"+id)
	check.Eventually(t, check.Patience, "the call is recorded and certified", func() bool {
		now, err := region.Status(t.Context())
		return err == nil && now.Ledger.Size > before.Ledger.Size && now.Attestation.Attested == now.Ledger.Size
	})
}

func TestService_SleepsWhenIdle(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	if !check.InOwnProcess(t) {
		return
	}

	dir := newHomeDir(t)
	startService(t, dir)
	certifyCall(t, dir, "usr")
	expectFewWakeups(t)
	certifyCall(t, dir, "etc")
}

func TestService_SleepsWhenTeamIsUnreachable(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	if !check.InOwnProcess(t) {
		return
	}

	dir := newHomeDir(t)
	joinUnreachableTeam(t, dir)
	startService(t, dir)
	expectFewWakeups(t)
}

// smallDiskBytes is more than a leader needs to accept proofs.
const smallDiskBytes = 800 << 20

// onSmallDisk runs the test again with its temporary files on a small tmpfs, and reports whether this is that run.
func onSmallDisk(t *testing.T) bool {
	t.Helper()
	const variable = "BIZRA_TEST_SMALL_DISK"
	if os.Getenv(variable) != "" {
		mustSucceed(t, syscall.Mount("tmpfs", os.TempDir(), "tmpfs", 0, fmt.Sprint("size=", smallDiskBytes)))
		return true
	}

	again := exec.CommandContext(t.Context(), "unshare", "--map-root-user", "--mount",
		os.Args[0], "-test.run=^"+t.Name()+"$")
	again.Env = append(os.Environ(), variable+"=1")
	if out, err := again.CombinedOutput(); err != nil {
		t.Errorf("on a small disk, the test ends with %v:\n%s", err, out)
	}
	return false
}

// fillDisk takes all free bytes of the small disk until makeRoom is called.
func fillDisk(t *testing.T) (makeRoom func()) {
	t.Helper()
	filler, err := os.CreateTemp(t.TempDir(), "filler")
	mustSucceed(t, err)
	defer filler.Close()

	for block := make([]byte, 1<<20); err == nil; {
		_, err = filler.Write(block)
	}
	check.ErrorIs(t, err, syscall.ENOSPC)
	return func() { mustSucceed(t, os.Remove(filler.Name())) }
}

// The disk fills before the voter has flushed its state, which stops the voter, and before the agent has its key.
func TestService_SurvivesFullDisk(t *testing.T) {
	check.Nightly(t)
	program.Watch(t)

	if !onSmallDisk(t) {
		return
	}

	dir := newHomeDir(t)
	s := startService(t, dir)
	makeRoom := fillDisk(t)
	check.Eventually(t, check.Patience, "the voter has stopped", func() bool { return !dir.Has(homedir.NodeSocket) })

	verdicts := map[string]outcome.Verdict{}
	for denied := 0; denied < 5; {
		command := fmt.Sprint("go test ./p", len(verdicts))
		verdicts[command] = outcome.Allowed
		response := sendHookEvent(t, dir, fmt.Sprint("call", len(verdicts)), command)
		if strings.Contains(response, "deny") {
			verdicts[command] = outcome.Denied
			denied++
			if !strings.Contains(response, "free up disk space") {
				t.Errorf("on a full disk, the agent is told %s, want the advice to free up disk space", response)
			}
		}
	}

	makeRoom()
	check.Eventually(t, check.Patience, "the voter runs again", func() bool { return dir.Has(homedir.NodeSocket) })
	certifyCall(t, dir, "usr")

	log := &calllog.Log{Home: s.home}
	page, err := log.List(t.Context(), wire.CallQuery{Limit: wire.PageItemsMax})
	mustSucceed(t, err)
	logged := map[string]outcome.Verdict{}
	for _, c := range page.Calls {
		logged[c.Command] = c.Verdict

		// Once a call that this machine has stopped is in the ledger, it is only recorded, with the result blocked.
		if c.Verdict == outcome.Recorded && c.Result == wire.ResultBlocked {
			logged[c.Command] = outcome.Denied
		}
	}
	for command, response := range verdicts {
		if logged[command] != response {
			t.Errorf("the log says %q about `%s`, want %q as the agent got", logged[command], command, response)
		}
	}
}
