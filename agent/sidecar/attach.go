// Package sidecar opens the governor for an integration that runs as a child of the agent, such as `bizra guard` and
// `bizra mcp`.
//
// It uses the user's home if there is one. Otherwise it joins a region with $BIZRA_INVITATION, as in a container. With
// neither, it denies every call and says what to do, unless the program has asked for local mode. If no service
// submits the outbox, this process does. It has no key of an approver or an operator.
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
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/autostart"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/sdk/go/connect"
)

const (
	flushTimeout = 20 * time.Second // what is left then stays in the outbox for the next process
	rulesTimeout = 5 * time.Second  // for a call that arrives before the first contact with the region
)

var errNotSetUp = errors.New("bizra is not set up")

// Governor is a [govern.Governor] for the life of one process. It is safe for concurrent use.
type Governor struct {
	log        io.Writer
	stop       context.CancelFunc
	background sync.WaitGroup
	join       func() error // joins the region of a container; nil with a user's home
	hasRules   atomic.Bool  // of a container

	// The fields below do not change after fault has become nil.
	mu       sync.Mutex
	fault    error     // why there is no home
	failed   time.Time // when the last attempt to join ended
	home     *homedir.Home
	governor *govern.Governor
	owner    *os.File    // see [govern.Governor.OwnCalls]
	agent    *membership // of a container
}

// Options are the choices for [Open].
type Options struct {
	// Local lets calls run on a machine where bizra was never set up. The default rules decide, and the records wait
	// for `bizra up`. It has no effect on any other machine.
	Local bool
}

// Open opens the governor of this process, and takes the secret out of $BIZRA_INVITATION. It does not fail: it writes a
// fault to log, and denies calls while that lasts. The caller must call Close. The end of the context does not stop it,
// because a signal must not lose records.
func Open(ctx context.Context, log io.Writer, opts Options) *Governor {
	g := &Governor{log: log}
	ctx, g.stop = context.WithCancel(context.WithoutCancel(ctx))
	g.fault = g.open(ctx, takeInvitation(), opts)

	// The lock passes to the goroutine, so that calls and Close wait for its attempt, but an MCP server starts at once.
	if g.join != nil {
		g.mu.Lock()
		g.background.Go(func() {
			defer g.mu.Unlock()
			g.tryToJoin()
			if g.fault != nil {
				g.Warn("every call is denied until this works: %v", g.fault)
			}
		})
		return g
	}

	// A program that only masks texts or derives effects needs no setup. Any other learns of it from its first call.
	if g.fault != nil && !errors.Is(g.fault, errNotSetUp) {
		g.Warn("every call is denied: %v", g.fault)
	}
	return g
}

// open opens the user's home, or else prepares to join with an invitation. Local mode comes last.
func (g *Governor) open(ctx context.Context, lineOrFile string, opts Options) (err error) {
	named, _ := userhome.ForHook("guard") // a container may have no home folder
	user, _ := os.UserHomeDir()

	// An empty BIZRA_HOME must not hide the service.
	places := []string{named, filepath.Join(user, ".bizra")}
	places = slices.DeleteFunc(places, func(dir string) bool { return !filepath.IsAbs(dir) })
	if g.home, err = openInstalled(places); err != nil {
		return err
	}

	switch {
	case g.home != nil:
		if lineOrFile != "" {
			g.Warn("ignoring %s, because bizra is set up in %s", connect.InvitationEnv, g.home.Dir)
		}
	case lineOrFile != "":
		return g.prepareToJoin(ctx, lineOrFile, named)
	case opts.Local:
		if g.home, err = openLocal(places); err != nil {
			return err
		}
		g.Warn("local mode: the default rules apply, and the record stays in %s until `bizra up`", g.home.Dir)
	default:
		return fmt.Errorf("%w: run `bizra up`, or in a container set %s to a line from `bizra invite agent`. "+
			"To try it without a setup, use `bizra.configure(local=True)` in Python, `configure({ local: true })` in "+
			"TypeScript, or `bizra mcp --local`. Then start the program again", errNotSetUp, connect.InvitationEnv)
	}

	g.begin(ctx)
	return nil
}

// openInstalled opens the first home that is set up, or returns nil. A local home does not count, because one program's
// choice must not let the calls of others run.
func openInstalled(places []string) (*homedir.Home, error) {
	for _, dir := range places {
		if !exists(dir, settings.FileConfig) {
			continue
		}
		if home, err := homedir.Open(dir); err != nil || !home.IsLocal() {
			return home, err
		}
	}
	return nil, nil
}

// prepareToJoin sets g.join. userHome is where a user's home would be.
func (g *Governor) prepareToJoin(ctx context.Context, lineOrFile, userHome string) error {
	box, err := newContainer(lineOrFile, userHome)
	if err != nil {
		return err
	}
	g.join = func() (err error) {
		if g.agent, g.home, err = box.join(ctx); err == nil {
			g.begin(ctx)
		}
		return err
	}
	return nil
}

// begin starts to work with the home.
func (g *Governor) begin(ctx context.Context) {
	g.governor = govern.New(g.home)

	var err error
	if g.owner, err = g.governor.OwnCalls(ctx); err != nil { // on a full disk, calls that only read must still run
		g.Warn("if this process is killed, its running calls are not recorded: %s", record.Explain(err))
	}

	// A service that restarts must get the outbox back, so this process never holds it for long beside one.
	// The same goes for the service that takes over a local home.
	if !exists(g.home.Dir, settings.FileServiceLock) && !g.home.IsLocal() {
		g.background.Go(func() { g.submit(ctx) })
	}
}

// tryToJoin makes one attempt. The caller holds mu.
func (g *Governor) tryToJoin() {
	g.fault = g.join()
	g.failed = time.Now()
}

// awaitHome returns nil if there is a home. A container that has not joined yet tries again.
func (g *Governor) awaitHome() error {
	asked := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()

	// Calls that have waited for the same attempt share its result. Otherwise their timeouts would add up.
	if g.fault != nil && g.join != nil && g.failed.Before(asked) {
		g.tryToJoin()
	}
	return g.fault
}

// lastFault is like awaitHome, but begins no attempt.
func (g *Governor) lastFault() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.fault
}

func exists(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return err == nil
}

// submit submits the outbox until the context ends. It reports only the first fault of a series.
func (g *Governor) submit(ctx context.Context) {
	failing := false
	report := func(err error) {
		if err != nil && !failing && ctx.Err() == nil {
			g.Warn("records wait in %s until the region takes them: %v", g.home.Dir, g.plain(err))
		}
		failing = err != nil
	}
	report(g.governor.Drain(ctx, report))
}

// plain shortens an error of the network in a container. Its text has a made-up URL, which would mislead the reader.
func (g *Governor) plain(err error) error {
	if _, isOfNetwork := errors.AsType[*url.Error](err); isOfNetwork && g.agent != nil {
		return errNoAnswer
	}
	return err
}

var errNoAnswer = errors.New("the region does not answer")

// Warn writes a line for the user to the log.
func (g *Governor) Warn(format string, args ...any) {
	_, _ = fmt.Fprintf(g.log, "bizra: "+format+"\n", args...) // there is no other place to report to
}

// name returns the agent that signs for a program. It is never an agent CLI, whose record and quota are its own.
func (g *Governor) name(claimed string) string {
	if g.agent != nil {
		return g.agent.Name
	}
	sameID := func(cli *agentcli.CLI) bool { return g.home.AgentID(cli.Agent) == g.home.AgentID(claimed) }
	if slices.ContainsFunc(agentcli.All(), sameID) {
		return claimed + "-sdk"
	}
	return claimed
}

// Before is [govern.Governor.Before].
func (g *Governor) Before(ctx context.Context, c *policy.Call) govern.Decision {
	own := *c
	err := g.awaitHome()
	if err == nil {
		own.Agent = g.name(c.Agent)
		err = g.ready(ctx, own.Agent)
	}
	if err != nil {
		return govern.Decision{
			Verdict: effect.Deny,
			Reason:  "bizra cannot judge this call, so it may not run. Tell the user: " + record.Explain(err),
		}
	}

	return g.governor.Before(ctx, &own)
}

// ready returns an error unless there is a key and room for the agent, and there are rules.
func (g *Governor) ready(ctx context.Context, agent string) error {
	if g.agent != nil && !g.hasRules.Load() {
		ctx, cancel := context.WithTimeout(ctx, rulesTimeout)
		defer cancel()
		if err := g.home.AwaitRules(ctx); err != nil {
			return fmt.Errorf("there are no rules yet: %w", g.plain(err))
		}
		g.hasRules.Store(true)
	}
	return cmp.Or(g.home.AddAgent(agent), g.home.Outbox().RoomFor(agent))
}

// After is [govern.Governor.After], for a call that Before has allowed. It records the result even if the context has
// ended.
func (g *Governor) After(ctx context.Context, c *policy.Call, r govern.Result) error {
	if err := g.lastFault(); err != nil {
		return err
	}
	own := *c
	own.Agent = g.name(c.Agent)
	return g.governor.After(context.WithoutCancel(ctx), &own, r)
}

// Prompt is [govern.Governor.Prompt] for a message with the role "user"; see [agentcli.Typed].
func (g *Governor) Prompt(ctx context.Context, s record.Session, message string) error {
	typed := agentcli.Typed(message)
	if typed == "" {
		return nil
	}
	if err := g.awaitHome(); err != nil {
		return err
	}
	return g.governor.Prompt(ctx, s, typed)
}

// Read is [govern.Governor.Read].
func (g *Governor) Read(ctx context.Context, c *policy.Call, output []byte) error {
	if err := g.lastFault(); err != nil {
		return err
	}
	own := *c
	own.Agent = g.name(c.Agent)
	return g.governor.Read(ctx, &own, output)
}

// End is [govern.Governor.End]. It records the end even if the context has ended.
func (g *Governor) End(ctx context.Context, s record.Session) error {
	if g.lastFault() != nil {
		return nil //nolint:nilerr // no call has run
	}
	s.Agent = g.name(s.Agent)
	if g.home.AddAgent(s.Agent) != nil {
		s.Agent = "" // the limit on names holds here too
	}
	return g.governor.End(context.WithoutCancel(ctx), s)
}

// Close submits the outbox, unless a service does, even if the context has ended. Call it after the last End.
// An error says how many records still wait; they are not lost.
func (g *Governor) Close(ctx context.Context) error {
	fault := g.lastFault() // an attempt to join that was cut off could leave a lease behind
	g.stop()
	g.background.Wait()
	if g.agent != nil {
		defer g.agent.Close()
	}
	if g.owner != nil {
		defer g.owner.Close()
	}
	if fault != nil || autostart.Running(filepath.Join(g.home.Dir, settings.FileServiceLock)) != 0 {
		return nil // Open or Before has reported it
	}
	if g.home.IsLocal() {
		return nil // the records wait for `bizra up`
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()

	_, err := g.governor.Flush(ctx)
	if errors.Is(g.plain(err), errNoAnswer) {
		left, _ := g.home.Outbox().Len() // Flush has just counted them
		err = fmt.Errorf("%d records are not submitted: %w", left, errNoAnswer)
	}
	if err != nil {
		return fmt.Errorf("%w. They stay in %s, and the next start submits them", err, g.home.Dir)
	}
	return nil
}
