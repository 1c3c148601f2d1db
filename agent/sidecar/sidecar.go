package sidecar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/agent/erasure"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/autostart"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	flushTimeout = 20 * time.Second // what is left then stays in the outbox for the next process
	rulesTimeout = 5 * time.Second  // for a container's first call, if it has the rules of an earlier process

	rulesRetryPause = 500 * time.Millisecond
)

var errNotSetUp = errors.New("bizra is not set up")

// Sidecar is a [govern.Governor] for the life of one process. It is safe for concurrent use.
type Sidecar struct {
	log        io.Writer
	stop       context.CancelFunc
	background sync.WaitGroup
	join       func() error // joins the region of a container; nil with a user's home
	hasRules   atomic.Bool  // of a container

	// The fields below do not change after setupErr has become nil.
	mu         sync.Mutex
	setupErr   error     // why there is no home
	lastJoinAt time.Time // when the last attempt to join ended
	home       *homedir.Home
	governor   *govern.Governor
	agent      *connect.Instance // of a container
}

// Options are the choices for [Open].
type Options struct {
	// Local lets calls run on a machine where bizra was never set up. The default rules decide, and the records wait
	// for `bizra up`. It has no effect on any other machine.
	Local bool
}

// Open opens the governor of this process, and removes the secret from $BIZRA_INVITATION. It does not fail: it logs a
// setup error, and denies calls while that persists. The caller must call Close. Canceling the context does not stop
// the sidecar, because a signal must not lose records.
func Open(ctx context.Context, log io.Writer, opts Options) *Sidecar {
	s := &Sidecar{log: log}
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))
	s.setupErr = s.open(ctx, takeInvitation(), opts)

	// The lock passes to the goroutine, so that calls and Close wait for its attempt, but an MCP server starts at once.
	if s.join != nil {
		s.mu.Lock()
		s.background.Go(func() {
			defer s.mu.Unlock()
			s.tryToJoin()
			if s.setupErr != nil {
				s.Warn("denying all calls until this is resolved: %v", s.setupErr)
			}
		})
		return s
	}

	// A program that only masks texts or derives effects needs no setup. Any other learns of it from its first call.
	if s.setupErr != nil && !errors.Is(s.setupErr, errNotSetUp) {
		s.Warn("denying all calls: %v", s.setupErr)
	}
	return s
}

// open opens the user's home, or else prepares to join with an invitation. Local mode comes last.
func (s *Sidecar) open(ctx context.Context, invitation string, opts Options) (err error) {
	named, err := userhome.ForHook("guard")
	if err != nil && os.Getenv(userhome.Env) != "" { // otherwise, a container may have no home directory
		return err
	}
	user, _ := os.UserHomeDir()

	// If $BIZRA_HOME names a directory without a home, the home in the default directory still applies.
	candidates := []string{named, filepath.Join(user, ".bizra")}
	candidates = slices.DeleteFunc(candidates, func(dir string) bool { return !filepath.IsAbs(dir) })
	if s.home, err = openInstalled(candidates); err != nil {
		return err
	}

	switch {
	case s.home != nil:
		if invitation != "" {
			s.Warn("ignoring %s because bizra is already set up in %s", connect.InvitationEnv, s.home.Dir)
		}
	case invitation != "":
		return s.prepareToJoin(ctx, invitation)
	case opts.Local:
		if s.home, err = openLocal(candidates); err != nil {
			return err
		}
		s.Warn("local mode: using the default rules; the audit log stays in %s until you run `bizra up`", s.home.Dir)
	default:
		return fmt.Errorf("%w: run `bizra up`, or in a container set %s to an invitation code from "+
			"`bizra invite agent`. To try bizra without any setup, use `bizra.configure(local=True)` in Python, "+
			"`configure({ local: true })` in TypeScript, or `bizra mcp --local`. Then restart the program",
			errNotSetUp, connect.InvitationEnv)
	}

	s.startGovernor(ctx)
	return nil
}

// openInstalled opens the first home that is set up, or returns nil. A local home does not count, because one program's
// choice must not let the calls of others run.
func openInstalled(candidates []string) (*homedir.Home, error) {
	for _, dir := range candidates {
		if !exists(dir, settings.FileConfig) {
			continue
		}
		if home, err := homedir.Open(dir); err != nil || !home.IsLocal() {
			return home, err
		}
	}
	return nil, nil
}

// prepareToJoin checks an invitation, which is a code or a file's path, and sets s.join. It does not contact the
// region.
func (s *Sidecar) prepareToJoin(ctx context.Context, invitation string) error {
	box, err := newContainer(invitation)
	if err != nil {
		return err
	}

	var config settings.Config
	path := filepath.Join(box.dir.Path, settings.FileConfig)
	_, _ = homefile.ReadJSON(path, &config) // joining reports a damaged file
	if config.Mode == settings.Observe {
		s.Warn("ignoring mode %s in %s because rules are always enforced in a container",
			config.Mode, box.dir.Path)
	}

	s.join = func() (err error) {
		if s.agent, s.home, err = box.join(ctx); err == nil {
			s.startGovernor(ctx)
		}
		return err
	}
	return nil
}

// startGovernor creates the governor for s.home. If no service uses that home, it also submits the outbox in the
// background.
func (s *Sidecar) startGovernor(ctx context.Context) {
	s.governor = govern.New(s.home)
	erasure.Enable(s.home)
	s.governor.OwnCalls()

	// A service that restarts must get the drain lock back, so this process never holds it for long if one is
	// installed. The same applies to the service that later takes over a local home.
	if !exists(s.home.Dir, settings.FileServiceLock) && !s.home.IsLocal() {
		s.background.Go(func() { s.drainOutbox(ctx) })
	}
}

// tryToJoin makes one attempt to join the region, and records its result. The caller must hold mu.
func (s *Sidecar) tryToJoin() {
	s.setupErr = s.join()
	s.lastJoinAt = time.Now()
}

// awaitHome returns nil if the home is open, or else the setup error. A container that has not joined yet tries again.
func (s *Sidecar) awaitHome() error {
	calledAt := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()

	// Calls that have waited for the same attempt share its result. Otherwise their timeouts would add up.
	if s.setupErr != nil && s.join != nil && s.lastJoinAt.Before(calledAt) {
		s.tryToJoin()
	}
	return s.setupErr
}

// lastSetupError is like awaitHome, but starts no new attempt to join.
func (s *Sidecar) lastSetupError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.setupErr
}

func exists(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return err == nil
}

// drainOutbox submits the outbox until the context ends. It logs only the first of consecutive errors.
func (s *Sidecar) drainOutbox(ctx context.Context) {
	failing := false
	report := func(err error) {
		if err != nil && !failing && ctx.Err() == nil {
			s.Warn("records are queued in %s until the region accepts them: %v", s.home.Dir, s.simplifyError(err))
		}
		failing = err != nil
	}
	report(s.governor.Drain(ctx, report))
}

// simplifyError replaces a container's network error with [errNoResponse], because its text has a made-up URL
// that would mislead the user. It returns other errors unchanged.
func (s *Sidecar) simplifyError(err error) error {
	if _, isNetworkError := errors.AsType[*url.Error](err); isNetworkError && s.agent != nil {
		return errNoResponse
	}
	return err
}

var errNoResponse = errors.New("the region is not responding")

// Warn writes a line for the user to the log.
func (s *Sidecar) Warn(format string, args ...any) {
	_, _ = fmt.Fprintf(s.log, "bizra: "+format+"\n", args...) // there is no other place to report to
}

// signingAgent returns the name of the agent that signs for a program. It is never the name of an agent CLI, which has
// its own record and quota.
func (s *Sidecar) signingAgent(claimed string) string {
	if s.agent != nil {
		return s.agent.Name
	}
	sameID := func(cli *agentcli.CLI) bool { return s.home.AgentID(cli.Agent) == s.home.AgentID(claimed) }
	if slices.ContainsFunc(agentcli.All(), sameID) {
		return claimed + "-sdk"
	}
	return claimed
}

// Before is [govern.Governor.Before].
func (s *Sidecar) Before(ctx context.Context, c *policy.Call) govern.Decision {
	own := *c
	own.OfClaudeCode = c.OfClaudeCode || c.Agent == "claude-code"
	startDeadline := time.Now().Add(startTimeout)
	err := s.awaitHome()
	if err == nil {
		own.Agent = s.signingAgent(c.Agent)
		err = s.prepareAgent(ctx, own.Agent, startDeadline)
	}
	if err != nil {
		return govern.Decision{
			Verdict: effect.Deny,
			Reason: "bizra blocked this call because it can't be evaluated. Tell the user: " +
				record.ExplainFault(err),
			Retryable: isOutage(err),
		}
	}

	own.Key = own.KeyFor(s.sharedName(own.Agent))
	return s.governor.Before(ctx, &own)
}

// sharedName returns the name that an agent has in common with its other instances.
func (s *Sidecar) sharedName(agent string) string {
	if s.agent == nil {
		return s.home.AgentID(agent)
	}
	return strings.TrimSuffix(s.agent.Name, federation.Key(s.agent.Key.Public()).NameSuffix())
}

// Bundle is [govern.Governor.Bundle], for a call that Before has allowed.
func (s *Sidecar) Bundle(ctx context.Context, ticket *record.Ticket) ([]byte, error) {
	return s.governor.Bundle(ctx, ticket)
}

// isOutage reports whether a container could not join or read its rules because the region was unavailable.
func isOutage(err error) bool {
	if problem, isProblem := errors.AsType[*wire.Problem](err); isProblem {
		return outbox.IsTemporary(problem)
	}

	causes := []error{
		connect.ErrUnreachable, connect.ErrUndecided, connect.ErrNotJoined, errNoResponse, context.DeadlineExceeded,
	}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// prepareAgent ensures that an agent's calls can be evaluated and recorded. In a user's home, the agent needs a key and
// room in the outbox. A container needs its rules, and waits for its first ones until deadline.
func (s *Sidecar) prepareAgent(ctx context.Context, agent string, deadline time.Time) error {
	if s.agent == nil {
		return cmp.Or(s.home.AddAgent(agent), s.home.Outbox().CheckRoomFor(agent))
	}

	// A container has one agent, which has its key, and the whole outbox.
	if !s.hasRules.Load() {
		if err := s.awaitRules(ctx, deadline); err != nil {
			return fmt.Errorf("no rules have been loaded yet: %w", s.simplifyError(err))
		}
		s.hasRules.Store(true)
	}
	return nil
}

// awaitRules fetches a container's rules. Without earlier ones it can evaluate no call, so it retries a crowded or slow
// region until deadline.
func (s *Sidecar) awaitRules(ctx context.Context, deadline time.Time) error {
	if !s.home.LastRefresh().IsZero() {
		deadline = time.Now().Add(rulesTimeout)
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	for {
		err := s.home.AwaitRules(ctx)
		mayPass := p2p.IsCrowded(err) || errors.Is(err, context.DeadlineExceeded)
		if !mayPass || periodic.Sleep(ctx, periodic.Vary(rulesRetryPause)) != nil {
			return err
		}
	}
}

// After is [govern.Governor.After], for a call that Before has allowed. It records the result even if the context has
// ended.
func (s *Sidecar) After(ctx context.Context, c *policy.Call, r govern.Result) error {
	if err := s.lastSetupError(); err != nil {
		return err
	}
	own := *c
	own.Agent = s.signingAgent(c.Agent)
	return s.governor.After(context.WithoutCancel(ctx), &own, r)
}

// Prompt is [govern.Governor.Prompt] for a message with the role "user"; see [agentcli.TypedText].
func (s *Sidecar) Prompt(ctx context.Context, session record.Session, message string) error {
	typed := agentcli.TypedText(message)
	if typed == "" {
		return nil
	}
	if err := s.awaitHome(); err != nil {
		return err
	}
	return s.governor.Prompt(ctx, session, typed)
}

// End is [govern.Governor.End]. It records the end even if the context has ended.
func (s *Sidecar) End(ctx context.Context, session record.Session) error {
	if s.lastSetupError() != nil {
		return nil //nolint:nilerr // no call has run
	}
	session.Agent = s.signingAgent(session.Agent)
	if s.home.AddAgent(session.Agent) != nil {
		session.Agent = "" // an end must not create a key beyond the limit of AddAgent
	}
	return s.governor.End(context.WithoutCancel(ctx), session)
}

// Close submits the outbox, unless a service does, even if the context has ended. Call it after the last End.
// An error says how many records still wait; they are not lost.
func (s *Sidecar) Close(ctx context.Context) error {
	// This waits for an attempt to join, which could leave a lease behind if it were canceled.
	setupErr := s.lastSetupError()
	s.stop()
	s.background.Wait()
	if s.agent != nil {
		defer s.agent.Close()
	}

	// Without a home there is nothing to submit, and a running service submits the outbox itself.
	if setupErr != nil || autostart.Running(filepath.Join(s.home.Dir, settings.FileServiceLock)) != 0 {
		return nil // Open or Before has reported setupErr
	}
	if s.home.IsLocal() {
		return nil // the records wait for `bizra up`
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()

	// A container's directory may end with it, so send the calls that a killed guard has left there.
	if s.agent != nil {
		record.New(s.home).StoreOverdue(ctx, time.Now().Add(record.OverdueAfter))
	}
	_, err := s.governor.Flush(ctx)
	if errors.Is(s.simplifyError(err), errNoResponse) {
		left, _ := s.home.Outbox().Len() // Flush has just counted them
		err = outbox.NotSubmittedError(left, errNoResponse)
	}
	if err != nil {
		return fmt.Errorf("%w. Unsubmitted records remain in %s and will be submitted on the next start",
			err, s.home.Dir)
	}
	return nil
}
