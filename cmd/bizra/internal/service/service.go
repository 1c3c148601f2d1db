// Package service implements the per-user service installed by `bizra up`. It handles agent CLI hooks, submits their
// records, maintains the call index, and exports calls to a log receiver.
//
// It either runs a local single-voter region or connects to a team's region. It listens on Unix sockets in the user's
// directory; its only port is the model gateway's, on loopback, open while a client has a token. One instance runs per
// directory. Hooks continue to evaluate calls while it is down.
package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/erasure"
	"github.com/bizra/bizra/agent/gateway"
	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/service/localapi"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/internal/autostart"
	"github.com/bizra/bizra/internal/closers"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/storage/memoryindex"
	"github.com/bizra/bizra/storage/otlp"
)

// Config configures a service. Everything else is in its directory.
type Config struct {
	Dir     homedir.Dir // it must have a region; see [servicedir.HasRegion]
	Version string      // program version
	Log     *slog.Logger
}

// Service is a running service.
type Service struct {
	cfg      Config
	home     *homedir.Home
	governor *govern.Governor
	index    *callindex.Index
	voter    *node.Node // owned by superviseVoter while that runs; nil with a team
	region   string     // name of the region that gets the records
	closers  closers.List

	failOnce sync.Once
	failed   chan struct{}
	failure  error // set before failed is closed
}

// Start starts the service of a directory. It returns when hooks get responses. It waits until the region of this
// machine is ready, but not for that of a team. The context limits only the start.
func Start(ctx context.Context, cfg Config) (*Service, error) {
	if !servicedir.HasRegion(cfg.Dir) {
		return nil, fmt.Errorf("%v has no region yet: run `bizra up`", cfg.Dir)
	}
	return start(ctx, cfg, (*Service).lock, (*Service).noteStart, (*Service).openHome, (*Service).openIndex,
		(*Service).startLedger, (*Service).copyKeys, (*Service).startGovernor)
}

// WithLedger calls use while the user's socket leads to the region. It is for a command that moves the records to
// another region, so it serves no hooks and submits nothing. The caller must hold the file lock [homedir.ServiceLock].
func WithLedger(ctx context.Context, cfg Config, use func() error) error {
	s, err := start(ctx, cfg, (*Service).openHome, (*Service).openIndex, (*Service).startLedger)
	if err != nil {
		return err
	}
	return errors.Join(use(), s.Failure(), s.Close())
}

func start(ctx context.Context, cfg Config, parts ...func(*Service, context.Context) error) (*Service, error) {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	s := &Service{cfg: cfg, failed: make(chan struct{})}
	for _, start := range parts {
		if err := start(s, ctx); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

func (s *Service) lock(context.Context) error {
	release, err := autostart.Lock(s.cfg.Dir.Path(homedir.ServiceLock))
	if err == nil {
		s.closers.Add(release)
	}
	return err
}

func (s *Service) noteStart(context.Context) error {
	if err := rotateLog(s.cfg.Dir.Path(homedir.ServiceLog)); err != nil {
		s.cfg.Log.Warn("failed to truncate the log file", "error", err)
	}
	return durable.RemoveIfExists(s.cfg.Dir.Path(homedir.Stopped))
}

func (s *Service) openHome(context.Context) (err error) {
	s.home, err = homedir.Open(string(s.cfg.Dir))
	if err != nil {
		return err
	}

	s.closers.Add(func() error {
		s.home.Close()
		return nil
	})
	return nil
}

// openIndex makes the service the only writer of the index, and serves queries. It does not wait for the region, so
// `bizra log` works while that starts.
func (s *Service) openIndex(ctx context.Context) error {
	x, release, err := calllog.OpenIndex(ctx, s.cfg.Dir)
	if err != nil {
		return err
	}

	s.index = x
	s.closers.Add(release)

	// Pruning may begin before the export does, and must know that calls wait for it.
	if to, err := calllog.ReadReceiver(s.home); err != nil || to.URL != "" {
		if err := x.TrackUnsent(ctx); err != nil {
			return err
		}
	}

	l, err := api.ListenSocket(s.cfg.Dir.Path(homedir.APISocket))
	if err == nil {
		s.run(func(ctx context.Context) error { return localapi.ServeCalls(ctx, l, s.search, s.cfg.Log) })
	}
	return err
}

func (s *Service) search(ctx context.Context, q *calllog.Query) (calllog.Response, error) {
	current, err := s.home.Current()
	if err != nil {
		return calllog.Response{}, err
	}
	return calllog.Search(ctx, s.index, current, q)
}

// startLedger makes the user's socket lead to the ledger: to the region that the user has joined, or to the voter of
// this machine.
func (s *Service) startLedger(ctx context.Context) error {
	t, err := ReadTeam(s.cfg.Dir)
	if err := errors.Join(err, CheckTeamSigned(s.cfg.Dir)); err != nil {
		return err
	}

	if keep := s.retentionPeriod(); keep > 0 {
		// It asks the region, so it starts last.
		defer s.run(func(ctx context.Context) error { return s.deleteOldRecords(ctx, int(keep), t != nil) })
	}
	if t == nil {
		s.region = homedir.LocalRegion
		return s.startVoter(ctx)
	}

	// A voter checks the index itself.
	s.run(func(ctx context.Context) error {
		s.index.Maintain(ctx, nil, s.cfg.Log)
		return nil
	})

	s.region = t.Region
	tunnel, stop, err := t.OpenTunnel(s.cfg.Dir, s.cfg.Version, s.cfg.Log)
	if err != nil {
		return err
	}

	s.closers.Add(stop)
	l, err := api.ListenSocket(s.cfg.Dir.Path(homedir.NodeSocket))
	if err == nil {
		s.run(func(ctx context.Context) error { return localapi.Serve(ctx, l, tunnel, s.cfg.Log) })
	}
	return err
}

func (s *Service) startVoter(ctx context.Context) error {
	archive, err := userhome.ResolvePath(s.home.Config.Archive)
	if err != nil {
		return fmt.Errorf("find the archive: %w", err)
	}

	cfg := node.Config{
		DataDir: s.cfg.Dir.Path(homedir.Region),
		Alone:   true,
		Keep:    s.retentionPeriod(),
		Archive: archive,
		HTTP:    s.cfg.Dir.URL(),
		Version: s.cfg.Version,
		Log:     s.cfg.Log,
	}

	cfg.API.Open = true // only this user can reach the socket
	cfg.API.CallIndex = s.index
	if cfg.Embeddings, err = s.embeddingsEndpoint(); err != nil {
		s.cfg.Log.Warn("recall is falling back to keyword ranking", "error", err)
	}

	cfg.Raft.StoreTimeout = node.SharedDiskStall
	if err := s.index.EnableFollowing(ctx); err != nil { // `bizra log` shows the entries of calls
		return err
	}

	n, err := node.Start(ctx, cfg)
	if err != nil {
		return err
	}

	s.voter = n
	s.closers.Add(s.closeVoter)
	s.run(func(ctx context.Context) error { return s.superviseVoter(ctx, cfg) })
	return node.AwaitReady(ctx, n)
}

// copyKeys keeps a second copy of the local region's keys, which `bizra region recover` restores.
func (s *Service) copyKeys(context.Context) error {
	if err := datadir.CopyKeys(s.cfg.Dir.Path(homedir.Region)); err != nil {
		s.cfg.Log.Warn("failed to copy the local region's keys", "error", err)
	}
	return nil
}

const roomInterval = 2 * time.Second // between two looks at a full disk

// superviseVoter returns an error if the voter stops, unless a full disk is the cause. Then it starts the voter again
// when there is room. The service must outlast that, because only its memory has the calls that it denies meanwhile.
func (s *Service) superviseVoter(ctx context.Context, cfg node.Config) error {
	for {
		select {
		case <-s.voter.Failed():
		case <-ctx.Done():
			return nil
		}

		failure := fmt.Errorf("node %s has stopped: %w", s.voter.Name(), s.voter.Failure())
		if !s.cfg.Dir.IsDiskFull() {
			return failure
		}

		_ = s.closeVoter() // it cannot write, and the next start replays Raft's log
		for s.cfg.Dir.IsDiskFull() {
			if err := periodic.Sleep(ctx, roomInterval); err != nil {
				return err
			}
		}

		s.cfg.Log.Warn("the disk was full; reopening the ledger", "error", failure)
		voter, err := node.Start(ctx, cfg)
		if err != nil {
			return err
		}
		s.voter = voter
	}
}

func (s *Service) closeVoter() error {
	voter := s.voter
	if voter == nil {
		return nil
	}
	s.voter = nil
	return voter.Close()
}

// embeddingsEndpoint returns the endpoint that the signed models.yaml names for memories, or nil.
func (s *Service) embeddingsEndpoint() (*memoryindex.Endpoint, error) {
	c, err := s.home.Models()
	if err != nil || c.Embeddings == "" {
		return nil, err
	}

	name, model, _ := strings.Cut(c.Embeddings, "/")
	b := c.Backends[name]
	b.Name = name

	// A missing key is reported now, because a failed search only falls back to words.
	if _, err := b.Prepare(&http.Request{URL: &url.URL{}, Header: http.Header{}}, "embeddings"); err != nil {
		return nil, err
	}
	return &memoryindex.Endpoint{
		URL:    b.Endpoint("embeddings", "/v1/embeddings"),
		Model:  model,
		Client: &http.Client{Transport: b.PreparingTransport("embeddings", http.DefaultTransport)},
	}, nil
}

// startGovernor serves hooks and the clients of models, submits their records, and exports their calls.
func (s *Service) startGovernor(ctx context.Context) error {
	log := s.cfg.Log
	home, err := s.home.Current()
	if err != nil {
		return err
	}

	s.governor = govern.New(home)
	erasure.Enable(home)
	if err := modelcall.Recover(ctx, home); err != nil {
		log.Warn("will retry at next startup", "error", err)
	}

	hooks, err := api.ListenSocket(s.cfg.Dir.Path(relay.FileSocket))
	if err != nil {
		return err
	}

	s.run(func(ctx context.Context) error {
		return s.governor.Drain(ctx, func(err error) {
			if err == nil {
				log.Info("record submission resumed")
				return
			}
			log.Warn("failed to submit records; will retry", "error", err)
		})
	})

	s.run(s.eraseInIndex)
	s.run(func(ctx context.Context) error {
		hook.Serve(ctx, home, s.governor, hooks)
		return nil
	})
	s.run(func(ctx context.Context) error {
		gateway.Run(ctx, home, s.governor, log)
		return nil
	})

	s.run(func(ctx context.Context) error {
		err := calllog.Export(ctx, s.index, home, otlp.Config{Region: s.region, Version: s.cfg.Version, Log: log})
		if err != nil && ctx.Err() == nil {
			log.Warn("failed to export calls to the log receiver", "error", err)
		}
		return nil
	})

	return nil
}

// run runs a part of the service in a goroutine. If the part returns an error, the service fails. Close ends the part
// and waits for it, before it closes the parts that started earlier.
func (s *Service) run(part func(context.Context) error) {
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := part(ctx); err != nil && ctx.Err() == nil {
			s.failOnce.Do(func() {
				s.failure = err
				close(s.failed)
			})
		}
	})

	s.closers.Add(func() error {
		stop()
		running.Wait()
		return nil
	})
}

// Failed returns a channel that is closed when the service cannot continue; see [Service.Failure].
func (s *Service) Failed() <-chan struct{} { return s.failed }

// Failure returns the error that stopped the service, or nil.
func (s *Service) Failure() error {
	select {
	case <-s.failed:
		return s.failure
	default:
		return nil
	}
}

// Close stops the service: the hooks' socket first, the region last. It waits for all goroutines. Records that wait
// stay in the outbox.
func (s *Service) Close() error { return s.closers.Close() }

const logBytesMax = 8 << 20

// rotateLog moves a long log to another file, which it replaces. Only services without systemd write such a log.
func rotateLog(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Size() < logBytesMax {
		return nil //nolint:nilerr // there is no log
	}
	// The service has the log open for appending, so copy and truncate it instead of renaming it.
	text, err := os.ReadFile(path) //nolint:gosec // below the user's home
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(path+".1", text, homedir.FileMode), os.Truncate(path, 0)) // same mode as the log
}
