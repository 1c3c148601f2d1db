package kube

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

const retryMax = 5 * time.Second

var (
	errNoLine = errors.New("this pod has no data and no invitation. In a new release, the setup Job sends one. " +
		"If its volume was lost, see \"Replace a voter\" in docs/cluster/kubernetes.md")

	// errFinal marks an error that no retry ends.
	errFinal = errors.New("setup cannot continue")
)

// Pod is the pod of a voter, before its node starts.
type Pod struct {
	Secrets Secrets
	Name    string
	Dir     string // the data directory
	Region  setup.Name
	Joins   *connect.Invitation // from `bizra invite region`; nil for a new federation
	Host    p2p.Config          // without Key
	Log     *slog.Logger
}

// Prepare returns when the data directory is set up. If it is already, Prepare needs neither Kubernetes
// nor the region. Otherwise it waits for permission to found or for an invitation, until the context ends.
func (p *Pod) Prepare(ctx context.Context) error {
	own, err := datadir.Open(p.Dir)
	switch {
	case errors.Is(err, datadir.ErrNotDataDir):
		return retry(ctx, p.Log, p.createDataDir)
	case err == nil && own.Identity.Role == datadir.RoleVoter:
		// With a data directory, this only deletes what an interrupted bootstrap has left.
		return p.bootstrap(ctx)
	default:
		return err
	}
}

func (p *Pod) createDataDir(ctx context.Context) error {
	lines, err := p.Secrets.Get(ctx, secretInvitations)
	switch {
	case err != nil:
		return err
	case len(lines[p.Name]) > 0:
		return p.join(ctx, string(lines[p.Name]))
	case string(lines[keyBootstrapPod]) == p.Name:
		return p.bootstrap(ctx)
	default:
		return errNoLine
	}
}

func (p *Pod) bootstrap(ctx context.Context) error {
	publish := func(notice setup.BootstrapNotice) {
		if notice.Invitation == "" {
			return
		}

		// This fails only when the context ends, and Wait then reports that.
		_ = retry(ctx, p.Log, func(ctx context.Context) error {
			return p.Secrets.Change(ctx, secretInvitations, Data{keyFirstLogin: []byte(notice.Invitation)})
		})
	}

	_, err := setup.AwaitBootstrap(ctx, setup.BootstrapConfig{
		Dir:        p.Dir,
		Name:       p.Region,
		Invitation: p.Joins,
		Host:       p.Host,
		NewHost:    p2p.NewHost,
		Notify:     publish,
		Log:        p.Log,
	})
	return err
}

func (p *Pod) join(ctx context.Context, text string) error {
	line, err := connect.ParseInvitation(text)
	if err != nil {
		return err
	}
	if err := line.CheckRole(grant.Voter); err != nil {
		return err
	}

	return setup.Join(ctx, p.Dir, setup.JoinConfig{
		Invitation: line,
		Addresses:  line.Addresses,
		Listen:     p.Host.Listen,
		Announce:   p.Host.Announce,
		OnWait:     func(fingerprint string) { p.Log.Info("waiting to be accepted", "fingerprint", fingerprint) },
		NewHost:    p2p.NewHost,
		Log:        p.Log,
	})
}

// retry repeats a step until it succeeds, fails with errFinal, or the context ends. Kubernetes would repeat it too, but
// with pauses of minutes. Each new error is logged once.
func retry(ctx context.Context, log *slog.Logger, step func(context.Context) error) error {
	logged := ""
	for attempt := 1; ; attempt++ {
		err := step(ctx)
		if err == nil || errors.Is(err, errFinal) {
			return err
		}

		if err.Error() != logged {
			logged = err.Error()
			log.Info("waiting", "reason", logged)
		}
		if periodic.Sleep(ctx, periodic.Backoff(pollInterval, retryMax, attempt)) != nil {
			return err
		}
	}
}
