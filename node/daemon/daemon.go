package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/internal/collector"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

// PortDefault is the port on which a node listens for other nodes, unless an option names another.
const PortDefault = "4420"

const (
	catchUpTimeout = 10 * time.Second
	catchUpPoll    = 50 * time.Millisecond
)

// Program is what the program provides for a [Daemon].
type Program struct {
	Version string
	// NewLog returns the node's log. It is called once the options are known to be valid.
	NewLog func(slog.Leveler) *slog.Logger
	// DataDirs returns the parent of the data directories of nodes that join without the option data-dir.
	DataDirs func() (string, error)
	// OnWait receives what a node with the option init waits for.
	OnWait func(setup.BootstrapNotice)
}

// Daemon is a node that runs from options.
type Daemon struct {
	Node *node.Node
	// Enrolled is the node's data directory if the node is a read replica that has joined without an invitation, and
	// otherwise "".
	Enrolled string

	given       *Options // on the command line
	started     *Options // from all sources, at the start
	valid       *Options // the last ones without a mistake
	level       slog.LevelVar
	control     *auth.SSO // nil if the node has started without an OpenID provider
	stopProfile func() error
	stopTuning  func()
	stopWaiting func() // for readiness
}

// Start starts a node with the given options, and those that [Options.Resolve] adds. With the option init or
// join, it first makes a data directory if there is none.
func Start(ctx context.Context, given *Options, program Program) (*Daemon, error) {
	// A restart does not fix a setting, and the exit code of a usage error tells a service manager so.
	options, err := given.Resolve()
	if err != nil {
		return nil, usage.Mark(err)
	}

	cfg, err := options.Config()
	if err != nil {
		return nil, usage.Mark(err)
	}

	daemon := &Daemon{given: given, started: options, valid: options, control: cfg.API.SSO}
	daemon.level.Set(options.logLevel())
	cfg.Version = program.Version
	cfg.Log = program.NewLog(&daemon.level)

	if cfg.API.Open && !netutil.IsLocal(cfg.HTTP) {
		options.Note("bizra: anyone who can reach %s can read the ledger; remove --open-http to require authentication",
			cfg.HTTP)
	}
	if daemon.stopProfile, err = options.startCPUProfile(); err != nil {
		return nil, err
	}

	if options.init != "" {
		err = daemon.bootstrapAndStart(ctx, cfg, program)
	} else {
		err = daemon.joinAndStart(ctx, cfg, program.DataDirs)
	}
	if err != nil {
		return nil, errors.Join(err, daemon.stopProfile())
	}

	daemon.stopTuning = collector.Tune(collector.ForNode)
	daemon.stopWaiting = logWhenReady(ctx, daemon.Node, cfg.Log)
	return daemon, nil
}

// logWhenReady logs once that a node serves its region, unless stop is called before.
func logWhenReady(ctx context.Context, n *node.Node, log *slog.Logger) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var waiting sync.WaitGroup
	waiting.Go(func() {
		for n.NotReady() != "" {
			if periodic.Sleep(ctx, time.Second) != nil {
				return
			}
		}
		log.Info("the region is ready and this node is serving requests", "node", n.Name())
	})

	return func() {
		cancel()
		waiting.Wait()
	}
}

// Close stops the node.
func (d *Daemon) Close() error {
	d.stopWaiting()
	d.stopTuning()
	return errors.Join(d.Node.Close(), d.stopProfile())
}

// CatchUp waits until the node is ready or has failed, but only for some seconds. It returns an error only if the
// context ends.
func (d *Daemon) CatchUp(ctx context.Context) error {
	for began := time.Now(); d.Node.NotReady() != "" && d.Node.Failure() == nil && time.Since(began) < catchUpTimeout; {
		if err := periodic.Sleep(ctx, catchUpPoll); err != nil {
			return err
		}
	}
	return nil
}

// setJoin sorts the values of --join into addresses and an invitation. Addresses beside an invitation are further
// ways to its region.
func (o *Options) setJoin(cfg *node.Config) (err error) {
	given := o.join
	if fromEnv := os.Getenv(connect.InvitationEnv); len(given) == 0 && fromEnv != "" {
		given = []string{fromEnv}
	}

	for _, text := range given {
		// An invitation code has none of these characters. If it has lost its beginning, no error about an address may
		// repeat it.
		if strings.ContainsAny(text, "/:.") && !connect.IsInvitation(text) && !isFile(text) {
			cfg.Join = append(cfg.Join, text)
			continue
		}

		if cfg.Invitation != nil {
			return usage.Errorf("--join: only one invitation is allowed")
		}
		cfg.Invitation, err = connect.ReadInvitation(text)
		if errors.Is(err, connect.ErrNoInvitation) {
			return usage.Errorf("--join is empty: run `bizra dev` first if you want to join a development cluster, " +
				"or specify a voter's multiaddr or an invitation")
		}
		if errors.Is(err, os.ErrNotExist) {
			return usage.Errorf("--join: expected a multiaddr, an invitation code that starts with %s, "+
				"or a file that contains such a code", connect.InvitationPrefix)
		}
		if errors.Is(err, connect.ErrUnexpectedMultiaddr) {
			err = p2p.CheckTypedAddress(text)
		}
		if err == nil && o.init != "" && cfg.Invitation.Role == grant.Voter {
			return usage.Errorf("--init creates a region, but this invitation is for a voter of an existing one: " +
				"remove --init, or the line `init:` from the configuration file")
		}
		if err == nil {
			err = cfg.Invitation.CheckRole(o.invitedRoles()...)
		}
		if err != nil {
			return usage.Errorf("--join: %w", err)
		}
	}

	if line := cfg.Invitation; line != nil {
		cfg.Join = append(cfg.Join, line.Addresses...)
		line.Addresses = cfg.Join
	}
	return nil
}

func isFile(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// joinConfig returns the options with which a node asks to join.
func (o *Options) joinConfig(cfg *node.Config) setup.JoinConfig {
	asked := setup.JoinConfig{
		Invitation: cfg.Invitation,
		Addresses:  cfg.Join,
		Pin:        cfg.Pin,
		Listen:     cfg.Listen,
		Announce:   cfg.Announce,
		OnWait:     func(fingerprint string) { o.notifyAwaitingOperator(fingerprint, cfg.Invitation != nil) },
		NewHost:    p2p.NewHost,
		Log:        cfg.Log,
	}
	if len(asked.Listen) == 0 {
		asked.Listen = ListenDefault(PortDefault)
	}
	return asked
}

// notifyAwaitingOperator tells the user that the node waits for an operator. `bizra invite` may be asking that operator
// already.
func (o *Options) notifyAwaitingOperator(fingerprint string, invited bool) {
	if invited {
		o.Note("Waiting to be accepted as %s.", fingerprint)
		return
	}
	o.Note("Waiting to be accepted as %s. An operator of the region must run:\n\n  %s\n",
		fingerprint, format.Command("bizra access accept "+fingerprint))
}

// joinAndStart enrolls the node if it has addresses to join, and starts it. If cfg names no data directory, the node
// gets one in the directory that data directories returns.
func (d *Daemon) joinAndStart(ctx context.Context, cfg node.Config, dataDirRoot func() (string, error)) error {
	asked := d.started.joinConfig(&cfg)
	start := func(dir string) (err error) {
		cfg := cfg
		cfg.DataDir = dir
		d.Enrolled = ""
		if cfg.CallIndexPath != "" {
			cfg.CallIndexPath = filepath.Join(dir, datadir.FileCallIndex)
		}

		if len(cfg.Join) > 0 {
			if err := setup.Join(ctx, dir, asked); err != nil {
				return err
			}

			// If the data directory cannot be opened, node.Start reports the error.
			h, err := datadir.Open(dir)
			uninvited := err == nil && h.Identity.Enrolled && h.Identity.Invitation == ""
			if uninvited && !h.Votes() {
				d.Enrolled = dir
				d.setReadReplicaDefaults(&cfg)

				// If any process of this machine may join and copy the ledger, authentication would protect nothing.
				if d.mayOpenHTTP(&cfg) {
					cfg.API.Open = setup.HasOpenAdmission(ctx, h, asked)
				}
			}
		}

		if len(cfg.Listen) == 0 {
			cfg.Listen = ListenDefault(PortDefault)
		}

		d.Node, err = node.Start(ctx, cfg)
		return err
	}

	if cfg.DataDir != "" {
		return start(cfg.DataDir)
	}

	dir, err := dataDirRoot()
	if err != nil {
		return err
	}
	if len(cfg.Join) > 0 {
		return setup.InDefaultDataDir(ctx, dir, asked, start)
	}

	server := datadir.Default(dir)
	if setup.IsEmptyDir(server) {
		return usage.Errorf("%s has no node: specify --data-dir, create a region with --init acme/eu, "+
			"or join one with --join", server)
	}
	return start(server)
}

// setReadReplicaDefaults sets what the options leave open for a read replica that has joined without an invitation. It
// needs no known port, so it takes a free one if the usual one is in use.
//
// A read replica of a region on loopback is a trial beside that region. It stays on loopback, leaves the usual ports to
// the region, and logs little.
func (d *Daemon) setReadReplicaDefaults(cfg *node.Config) {
	isTrial := p2p.OnLoopback(cfg.Join)

	switch {
	case len(cfg.Listen) > 0 || len(cfg.Announce) > 0: // an announced address needs a known port
	case isTrial:
		cfg.Listen = []string{"/ip4/127.0.0.1/tcp/0"}
	case isInUse(":" + PortDefault):
		cfg.Listen = ListenDefault("0")
	}

	if !d.started.flags.Changed("http") && (isTrial || isInUse(cfg.HTTP)) {
		cfg.HTTP = "127.0.0.1:0"
	}
	if !d.started.flags.Changed("log-level") && isTrial {
		d.level.Set(slog.LevelWarn)
	}
}

// mayOpenHTTP reports whether a read replica is a trial on loopback, for which the user has not configured access.
func (d *Daemon) mayOpenHTTP(cfg *node.Config) bool {
	isConfigured := d.started.flags.Changed("open-http") || cfg.API.SSO != nil
	return !isConfigured && p2p.OnLoopback(cfg.Join) && cfg.OnLoopback()
}

// isInUse reports whether this process cannot listen on a TCP address.
func isInUse(address string) bool {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return true
	}

	_ = l.Close() // this only tested the port
	return false
}

// ListenDefault returns a node's default listen addresses: a port of all IPv4 addresses and, if the machine
// has IPv6, of all IPv6 addresses.
func ListenDefault(port string) []string {
	list := []string{"/ip4/0.0.0.0/tcp/" + port, "/ip4/0.0.0.0/udp/" + port + "/quic-v1"}
	if l, err := net.Listen("tcp6", "[::]:0"); err == nil { //nolint:gosec // it accepts nothing
		_ = l.Close() // this only tested whether IPv6 works
		list = append(list, "/ip6/::/tcp/"+port, "/ip6/::/udp/"+port+"/quic-v1")
	}
	return list
}

// startCPUProfile writes a CPU profile until stop is called, if there is --cpu-profile.
func (o *Options) startCPUProfile() (stop func() error, err error) {
	path := o.cpuProfile
	if path == "" {
		return func() error { return nil }, nil
	}

	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600) //nolint:gosec // the operator chose the path
	if err != nil {
		return nil, fmt.Errorf("--cpu-profile: %w", err)
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(fmt.Errorf("--cpu-profile: %w", err), f.Close())
	}

	return func() error {
		pprof.StopCPUProfile()
		return f.Close()
	}, nil
}
