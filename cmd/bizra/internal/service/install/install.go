// Package install installs and reconfigures bizra for a user: the binaries, agent CLI hooks, service, signed settings,
// and the region that receives the records.
//
// It prompts before making any changes, and rerunning it repairs an incomplete installation. It interacts only through
// a [User] and does not require root.
package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/service"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/autostart"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Config says for whom a function works.
type Config struct {
	Dir     homedir.Dir
	Version string // program version
	User    User
}

// User is the person who runs a command.
type User interface {
	Note(format string, args ...any)
	// NoteChanges lists changes of settings, each after the label.
	NoteChanges(label string, changes []settings.Change)
	// Confirm asks a yes-or-no question. An empty reply means otherwise.
	Confirm(question string, otherwise bool) (bool, error)
	// Agree is Confirm for a question that the user may have agreed to in advance. If nobody can be asked, it returns
	// unattended.
	Agree(question string, unattended error) (bool, error)
	// Preview shows what a destructive step would do, and asks like Agree.
	Preview(question, format string, args ...any) (bool, error)
	// AgreeToJoin lists the rules of was that a region lacks. If there are any, it asks whether to go on.
	AgreeToJoin(region string, was, next []effect.Rule) (bool, error)
	Passphrase(prompt string) ([]byte, error)
}

// installation is what [Up] sets up for a user: the directory, the hooks and the service.
type installation struct {
	Config
	home    *homedir.Home
	manager autostart.Manager
	client  *client.Client // for the service; it does not retry
}

const reachTimeout = 5 * time.Second

// open opens the installation. It creates the files of the hooks if they are missing.
func (h Config) open(ctx context.Context) (*installation, error) {
	g, err1 := homedir.Open(string(h.Dir))
	manager, err2 := autostart.Find(ctx, h.Dir.Service())
	c, err3 := client.New(client.Config{URLs: []string{h.Dir.URL()}, RetriesMax: -1, AttemptTimeout: reachTimeout})
	return &installation{h, g, manager, c}, errors.Join(err1, err2, err3)
}

func withTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %v", limit))
}

// start starts the service, or restarts it, and waits until it is ready.
func (h *installation) start(ctx context.Context, restart bool) error {
	ctx, cancel := withTimeout(ctx, serviceStartTimeout)
	defer cancel()

	if err := h.manager.Start(ctx, restart); err != nil {
		return cmp.Or(h.findDamage(), err)
	}

	joined, err := service.ReadTeam(h.Dir)
	if err != nil {
		return err
	}

	ready := func() error {
		if joined != nil {
			_, err := h.client.Policy(ctx)
			// Even a problem shows that the service runs. The region may be unreachable for now.
			if _, responded := errors.AsType[*wire.Problem](err); responded {
				return nil
			}
			return err
		}

		s, err := h.client.Status(ctx)
		if err == nil && !s.Ready {
			err = errors.New(s.Reason)
		}
		return err
	}

	for began := time.Now(); ; {
		err := ready()
		if err == nil {
			return nil
		}
		if h.Dir.ServicePID() == 0 && time.Since(began) > serviceExitTimeout {
			return cmp.Or(h.findDamage(), fmt.Errorf("the service stopped: run `%s` to see why", h.manager.Log()))
		}
		if stopped := periodic.Sleep(ctx, servicePoll); stopped != nil {
			return fmt.Errorf("the service is not responding: run `%s` to see why (%w)",
				h.manager.Log(), errors.Join(stopped, err))
		}
	}
}

const (
	serviceStartTimeout = time.Minute
	serviceExitTimeout  = 5 * time.Second // by then, a process without the file lock has ended
	servicePoll         = 50 * time.Millisecond
)

// restartIfRunning makes the service read its settings again.
func (h Config) restartIfRunning(ctx context.Context) error {
	if h.Dir.ServicePID() == 0 {
		return nil
	}
	in, err := h.open(ctx)
	if err != nil {
		return err
	}
	return in.start(ctx, true)
}

// installPrograms copies this program and those of the hook into the home, because the directory in which they were
// built may be deleted. It reports whether one was new or has changed.
func (h Config) installPrograms() (changed bool, err error) {
	self, err := os.Executable()
	if err == nil {
		self, err = filepath.EvalSymlinks(self)
	}
	if err != nil {
		return false, fmt.Errorf("locate the bizra executable: %w", err)
	}
	if err := durable.MkdirAll(h.Dir.Path(homedir.Programs), homedir.DirMode); err != nil {
		return false, fmt.Errorf("create the bin directory: %w", err)
	}

	for _, name := range []string{"bizra", "bizra-guard", "bizra-hook"} {
		from := self
		if name != "bizra" {
			from = filepath.Join(filepath.Dir(self), name)
		}
		if _, err := os.Stat(from); err != nil {
			return changed, fmt.Errorf("%s not found next to %s: put all binaries from the release archive or `make "+
				"build` in one directory, and run `bizra up` from there",
				name, filepath.Base(self))
		}

		copied, err := copyProgram(from, h.Dir.Path(homedir.Programs, name))
		if err != nil {
			return changed, fmt.Errorf("install %s: %w", name, err)
		}
		changed = changed || copied
	}

	return changed, nil
}

// copyProgram replaces a program atomically, because it may be running or starting.
func copyProgram(from, to string) (changed bool, err error) {
	text, err := os.ReadFile(from) //nolint:gosec // this program, or the one beside it
	if err != nil {
		return false, err
	}
	was, err := os.ReadFile(to) //nolint:gosec // below the user's home
	if _, broken := exec.LookPath(to); err == nil && broken == nil && string(was) == string(text) {
		return false, nil
	}
	return true, durable.Swap(to, text, 0o755, true)
}
