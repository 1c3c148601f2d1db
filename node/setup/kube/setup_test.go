package kube

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/test/kit/check"
)

var errInterrupted = errors.New("the test interrupts this write")

// flakySecrets fails each kind of write twice: before its effect, and after it.
type flakySecrets struct {
	mu     sync.Mutex
	stored map[string]Data
	tries  map[string]int
}

func (f *flakySecrets) Get(_ context.Context, name string) (Data, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.stored[name]), nil
}

func (f *flakySecrets) Add(ctx context.Context, name string, data Data) error {
	was, _ := f.Get(ctx, name)
	for key, value := range data {
		if was[key] != nil && !bytes.Equal(was[key], value) {
			return fmt.Errorf("%s has another %s", name, key)
		}
	}
	return f.Change(ctx, name, data)
}

func (f *flakySecrets) Change(_ context.Context, name string, data Data) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	kind := fmt.Sprint(name, slices.Sorted(maps.Keys(data)))
	f.tries[kind]++
	if f.tries[kind] == 1 {
		return errInterrupted
	}

	next := Data{}
	maps.Copy(next, f.stored[name])
	maps.Copy(next, data)
	maps.DeleteFunc(next, func(_ string, value []byte) bool { return value == nil })
	f.stored[name] = next

	if f.tries[kind] == 2 {
		return errInterrupted
	}
	return nil
}

func newPod(t *testing.T, prepared *Setup, ordinal int) *Pod {
	t.Helper()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer free.Close()

	return &Pod{
		Secrets: prepared.Secrets,
		Name:    prepared.podName(ordinal),
		Dir:     t.TempDir(),
		Region:  setup.Name{Federation: "acme", Region: "eu"},
		Host:    p2p.Config{Listen: []string{p2p.FromHostPort(free.Addr().String())}},
		Log:     prepared.Log,
	}
}

// runPod runs both containers of a pod until the context ends.
func runPod(ctx context.Context, pod *Pod) error {
	if err := pod.Prepare(ctx); err != nil {
		return err
	}
	running, err := node.Start(ctx, node.Config{DataDir: pod.Dir, Listen: pod.Host.Listen, Log: pod.Log})
	if err != nil {
		return err
	}

	<-ctx.Done()
	return running.Close()
}

// install bootstraps a region, and stops its pods. The setup loses its files after each error.
func install(t *testing.T, prepared *Setup) {
	t.Helper()
	var pods sync.WaitGroup
	defer pods.Wait()

	ctx, stop := context.WithTimeout(t.Context(), 3*time.Minute)
	defer stop()

	for ordinal := range prepared.Voters {
		pod := newPod(t, prepared, ordinal)
		pods.Go(func() {
			if err := runPod(ctx, pod); err != nil {
				t.Errorf("pod %s: %v", pod.Name, err)
				stop()
			}
		})
	}

	for err := prepared.attempt(ctx); err != nil; err = prepared.attempt(ctx) {
		t.Log(err)
		if errors.Is(err, errFinal) || periodic.Sleep(ctx, 200*time.Millisecond) != nil {
			t.Fatalf("the interrupted setup ends with %v, want a region", err)
		}
		if err := os.RemoveAll(prepared.Dir); err != nil {
			t.Fatal(err)
		}
	}

	logIn(ctx, t, prepared)
}

// logIn uses the invitation code in the operator's Secret, as `bizra login` does.
func logIn(ctx context.Context, t *testing.T, prepared *Setup) {
	t.Helper()
	stored, err := prepared.Secrets.Get(ctx, secretOperator)
	check.NoError(t, err)
	invitation, err := connect.ParseInvitation(string(stored[keyLogin]))
	check.NoError(t, err)

	store := login.Store(t.TempDir())
	passphrase := func() ([]byte, error) { return []byte("correct horse battery"), nil }
	person := &setup.Bootstrapper{Invitation: invitation, Store: store}
	person.Begin = func(req login.Request) (*login.Context, error) {
		req.Passphrase = passphrase
		return store.Begin(req)
	}

	own, err := person.Login(ctx)
	check.NoError(t, err)
	check.NoError(t, setup.AwaitReady(ctx, own, "test"))

	doc, err1 := own.Document()
	operator, err2 := keyfile.OpenProtected(own.OperatorKeyPath(), passphrase)
	offline := filepath.Join(t.TempDir(), keyRecovery)
	check.NoError(t, os.WriteFile(offline, stored[keyRecovery], 0o600))
	recovery, err3 := pci.LoadKey(offline)
	check.NoError(t, errors.Join(err1, err2, err3))
	if region := &doc.Regions[0]; !region.IsOperator(operator.Public()) || !region.IsRecoveryKey(recovery.Public()) {
		t.Error("the login lacks the region's operator key, or the Secret lacks its recovery key")
	}

	_, err = person.Login(ctx)
	check.NoError(t, err)
	if _, err := os.Stat(setup.RecoveryKeyFile(own)); err == nil {
		t.Error("the login has a recovery key, want that only in the Secret")
	}
}

func TestSetup_BootstrapsRegionOnlyOnce(t *testing.T) {
	check.E2E(t)

	secrets := &flakySecrets{stored: map[string]Data{}, tries: map[string]int{}}
	prepared := &Setup{Secrets: secrets, Release: "acme", Voters: 3, Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	install(t, prepared)

	delete(secrets.stored, secretOperator)
	if err := prepared.attempt(t.Context()); err != nil {
		t.Errorf("with the keys offline, a finished setup ends with %v, want nil", err)
	}

	delete(secrets.stored[secretRegion], keyComplete)
	if err := prepared.attempt(t.Context()); !errors.Is(err, errFinal) {
		t.Errorf("with the keys offline, an unfinished setup ends with %v, want it to give up", err)
	}

	lines := slices.Collect(maps.Keys(secrets.stored[secretInvitations]))
	if !slices.Equal(lines, []string{keyReadReplicas}) {
		t.Fatalf("the invitations after the bootstrap are %q, want only that of the read replicas", lines)
	}
	if err := newPod(t, prepared, 0).createDataDir(t.Context()); !errors.Is(err, errNoLine) {
		t.Errorf("the first pod with a new volume ends with %v, want it to wait for an invitation", err)
	}
}

var errUnreadable = errors.New("the API server is down")

// unreadableSecret fails the reads of one Secret. The others are missing, and a write panics.
type unreadableSecret struct {
	Secrets
	name string
}

func (s unreadableSecret) Get(_ context.Context, name string) (Data, error) {
	if name == s.name {
		return nil, errUnreadable
	}
	return Data{}, nil
}

// A Secret that passed for a missing one would bootstrap the region a second time.
func TestSetup_WritesNothingWhileSecretIsUnreadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, name := range []string{secretRegion, secretOperator, secretInvitations} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			job := &Setup{Secrets: unreadableSecret{name: name}, Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
			check.ErrorIs(t, job.Run(ctx), errUnreadable)
			if ctx.Err() == nil {
				t.Errorf("the setup has given up on Secret %s, want it to retry", name)
			}
			cancel()
		}
	})
}
