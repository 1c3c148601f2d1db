package region

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func TestWatchdog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun, expired := time.Now(), make(chan time.Duration, 2)
		note := func() { expired <- time.Since(begun) }
		startWatchdog(8*time.Second, note)
		stopped := startWatchdog(8*time.Second, note)
		<-time.After(7 * time.Second)
		stopped()
		<-time.After(time.Minute)
		if got := <-expired; got != 8*time.Second || len(expired) != 0 {
			t.Errorf("it expired after %v, and %d times more; want 8s and 0", got, len(expired))
		}
	})
}

// TestWatchdog_IgnoresProcessSuspension checks that the watchdog does not expire because the process was suspended for
// longer than the limit.
func TestWatchdog_IgnoresProcessSuspension(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	const limit, child = 2 * time.Second, "REGION_TEST_SUSPENDED"
	if os.Getenv(child) != "" {
		expired := make(chan struct{})
		stop := startWatchdog(limit, func() { close(expired) })
		fmt.Fprintln(os.Stdout, "started")
		_, _ = os.Stdin.Read(make([]byte, 1)) // until the parent closes it
		stop()
		select {
		case <-expired:
			os.Exit(3) //nolint:forbidigo // tells the parent
		default:
			os.Exit(0) //nolint:forbidigo // as above
		}
	}

	c := exec.Command(os.Args[0], "-test.run=^TestWatchdog_IgnoresProcessSuspension$")
	c.Env = append(os.Environ(), child+"=1")
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // otherwise it gets SIGHUP if the shell that started the tests ends during the pause
	in, err := c.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}

	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "started\n" {
		t.Fatalf("the child says %q, %v", line, err)
	}
	if err := c.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}

	<-time.After(limit + limit/8) // the test needs real time
	if err := c.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if err := in.Close(); err != nil {
		t.Fatal(err)
	}
	if err := c.Wait(); err != nil {
		t.Errorf("a call that went on after the pause counts as stalled: %v", err)
	}
}
