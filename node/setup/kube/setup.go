package kube

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
)

// contextName names the setup's login, and so its directory.
const contextName = "setup"

// Setup is the first operator of a release's region.
type Setup struct {
	Secrets Secrets
	Release string // its voters' pods are RELEASE-0 and so on
	Voters  int
	Dir     string // for a copy of the keys; it need not outlast the process
	Version string // of the program
	Log     *slog.Logger
}

// Run bootstraps the region, adds its voters, and stores the credentials of the chart's other pods. It continues an
// interrupted run, and does nothing after a finished one. It retries until the context ends, unless the region exists
// and the operator's keys are gone.
func (s *Setup) Run(ctx context.Context) error { return retry(ctx, s.Log, s.attempt) }

func (s *Setup) podName(ordinal int) string { return fmt.Sprintf("%s-%d", s.Release, ordinal) }

func (s *Setup) attempt(ctx context.Context) error {
	region, err := s.Secrets.Get(ctx, secretRegion)
	if err != nil {
		return err
	}
	if region[keyComplete] != nil {
		s.Log.Info("the region already exists; nothing to do", "secret", s.Release+"-"+secretRegion)
		return nil
	}

	own, err := s.loadLogin(ctx)
	if err != nil && !errors.Is(err, login.ErrNotFound) {
		return err
	}

	if own == nil || own.Pending() {
		if region[keyDocument] != nil {
			return fmt.Errorf("%w: the region exists, but Secret %s-%s does not contain its login: restore the Secret",
				errFinal, s.Release, secretOperator)
		}
		if own, err = s.bootstrap(ctx); err != nil {
			return err
		}
	}

	if err := s.finishBootstrap(ctx, own); err != nil {
		return err
	}
	return s.admitAll(ctx, own)
}

// loadLogin replaces the local context with the stored one. It returns [login.ErrNotFound] if there is none.
func (s *Setup) loadLogin(ctx context.Context) (*login.Context, error) {
	files, err := s.Secrets.Get(ctx, secretOperator)
	if err != nil {
		return nil, err
	}

	dir := filepath.Join(s.Dir, contextName)
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, login.ErrNotFound
	}

	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(name)), content, 0o600); err != nil {
			return nil, err
		}
	}
	return login.Store(s.Dir).Open(contextName)
}

// storeLogin gives the files of a context to a method of [Secrets].
func storeLogin(ctx context.Context, own *login.Context, write func(context.Context, string, Data) error) error {
	entries, err := os.ReadDir(own.Path("."))
	if err != nil {
		return err
	}

	files := Data{}
	for _, entry := range entries {
		if files[entry.Name()], err = os.ReadFile(own.Path(entry.Name())); err != nil {
			return err
		}
	}
	return write(ctx, secretOperator, files)
}

// bootstrap lets the first pod wait for a login, and logs in there.
func (s *Setup) bootstrap(ctx context.Context) (*login.Context, error) {
	line, err := s.bootstrapInvitation(ctx)
	if err != nil {
		return nil, err
	}

	// If an earlier attempt has stored its keys, the bootstrapper continues with those.
	var seed [32]byte
	_, _ = rand.Read(seed[:]) // it never fails

	bootstrapper := &setup.Bootstrapper{
		Invitation: line,
		Store:      login.Store(s.Dir),
		Begin:      func(req login.Request) (*login.Context, error) { return s.beginLogin(req, seed) },
		NewHost:    p2p.NewHost,
		// Of two Jobs that run at once, only one can add its keys. The other continues with these.
		SaveKeys: func(own *login.Context) error { return storeLogin(ctx, own, s.Secrets.Add) },
		OnWait: func(fingerprint, _ string) {
			s.Log.Info("waiting to be accepted by the federation", "fingerprint", fingerprint)
		},
	}

	own, err := bootstrapper.Login(ctx)
	if errors.Is(err, setup.ErrKnown) {
		return nil, fmt.Errorf("%w: %s lost its volume or was rejected during bootstrap: "+
			"if the region has any records, recover it. Otherwise, uninstall the release, delete its Secrets and "+
			"volumes, and reinstall it", errFinal, s.podName(0))
	}
	if err != nil {
		return nil, err
	}
	return own, storeLogin(ctx, own, s.Secrets.Change)
}

func (s *Setup) bootstrapInvitation(ctx context.Context) (*connect.Invitation, error) {
	lines, err := s.Secrets.Get(ctx, secretInvitations)
	if err == nil && lines[keyBootstrapPod] == nil {
		err = s.Secrets.Add(ctx, secretInvitations, Data{keyBootstrapPod: []byte(s.podName(0))})
	}
	if err != nil {
		return nil, err
	}

	if lines[keyFirstLogin] == nil {
		return nil, fmt.Errorf("pod %s has not started with an empty volume yet", s.podName(0))
	}
	return connect.ParseInvitation(string(lines[keyFirstLogin]))
}

// beginLogin makes a context whose operator key has no passphrase, since that would lie in the same Secret.
func (s *Setup) beginLogin(req login.Request, seed [32]byte) (*login.Context, error) {
	keys := setup.DeriveFirstKeys(seed)
	req.Name = contextName
	req.LoginKey = keys.Login
	req.OperatorKey = filepath.Join(s.Dir, contextName, keyOperator)

	own, err := login.Store(s.Dir).Begin(req)
	if err != nil {
		return nil, err
	}
	return own, errors.Join(keys.Operator.Save(req.OperatorKey), os.WriteFile(own.Path(keySeed), seed[:], 0o600))
}

// finishBootstrap records that the region exists, and takes back the first pod's permission.
func (s *Setup) finishBootstrap(ctx context.Context, own *login.Context) error {
	document, err := own.Document()
	if err != nil {
		return err
	}

	if err := s.Secrets.Add(ctx, secretRegion, Data{keyDocument: document.Canonical()}); err != nil {
		return err
	}
	return s.Secrets.Change(ctx, secretInvitations, Data{keyBootstrapPod: nil, keyFirstLogin: nil})
}
