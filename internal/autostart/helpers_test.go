package autostart

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

const envLock = "USERSERVICE_TEST_LOCK"

// TestMain also runs as the service: a process that holds its lock until it is stopped.
func TestMain(m *testing.M) {
	if path := os.Getenv(envLock); path != "" {
		os.Exit(serviceMain(path)) //nolint:forbidigo // TestMain has nobody to return an error to
	}
	os.Exit(m.Run()) //nolint:forbidigo // as above
}

func serviceMain(path string) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	release, err := Lock(path)
	if err == nil {
		err = Ready()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}

	<-ctx.Done()
	if err := release(); err != nil {
		return 1
	}
	return 0
}

func newTestService(t *testing.T) Service {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	lock := filepath.Join(dir, `a "lock" at 100%`)
	return Service{
		Name: "bizra-test", Description: "a test", Program: self, Args: []string{"-test.run=$HOME %h"},
		Env: []string{envLock + "=" + lock}, LockFile: lock, LogFile: filepath.Join(dir, "log"),
	}
}

// awaitNewPID waits until the service runs with a new process ID, and returns the ID.
func awaitNewPID(t *testing.T, s Service, previousPID int) int {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()

	for deadline := time.Now().Add(check.Patience); time.Now().Before(deadline); <-tick.C {
		if pid := Running(s.LockFile); pid != 0 && pid != previousPID {
			return pid
		}
	}

	log, _ := os.ReadFile(s.LogFile)
	t.Fatalf("the service does not run; it said %q", log)
	return 0
}

// wantError checks that the text of err contains want.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want one with %q", err, want)
	}
}

// fakePrograms replaces the PATH with a directory of shell scripts.
func fakePrograms(t *testing.T, scripts map[string]string) {
	t.Helper()
	bin := t.TempDir()
	t.Setenv("PATH", bin)
	for name, script := range scripts {
		check.NoError(t, os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
	}
}
