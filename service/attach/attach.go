// Package attach opens the governor for an integration that runs as a child of the agent, such as `bizra guard` and
// `bizra mcp`.
//
// It uses the user's home if there is one. Otherwise it works alone, from variables, as in a container. With neither,
// it denies every call and says what to do. If no service submits the outbox, this process does. It signs only with the
// keys of agents.
package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/service/autostart"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/hook/agentcli"
	"github.com/bizra/bizra/service/settings"
)

// The variables for working alone.
const (
	envNode   = "BIZRA_NODE"
	envDigest = "BIZRA_PIN"
	envAgent  = "BIZRA_AGENT_ID"
	envKey    = "BIZRA_AGENT_KEY"
	envOutbox = "BIZRA_OUTBOX"
)

const (
	flushTimeout = 20 * time.Second // what is left then stays in the outbox for the next process
	rulesTimeout = 3 * time.Second  // for a call that arrives before the first contact with the region
)

var errNotSetUp = errors.New("bizra is not set up")

// Governor is a [govern.Governor] for the life of one process. It is safe for concurrent use.
type Governor struct {
	home  *govern.Governor // nil if there is a fault
	fault error
	log   io.Writer
	stop  context.CancelFunc
	drain sync.WaitGroup
	owner *os.File // see [govern.Governor.OwnCalls]

	// These are set only if it works alone.
	agent    string
	hasRules atomic.Bool
}

// Open opens the governor of this process. It does not fail: it writes a fault to log, and then denies every call. The
// caller must call Close. The end of the context does not stop it, because a signal must not lose records.
func Open(ctx context.Context, log io.Writer) *Governor {
	g := &Governor{log: log}
	ctx, g.stop = context.WithCancel(context.WithoutCancel(ctx))
	g.fault = g.open()
	if g.fault != nil {
		// A program that only masks texts or derives effects needs no setup. Any other learns of it from its first
		// call.
		if !errors.Is(g.fault, errNotSetUp) {
			g.Warn("every call is denied: %v", g.fault)
		}
		return g
	}

	var err error
	if g.owner, err = g.home.OwnCalls(ctx); err != nil { // on a full disk, calls that only read must still run
		g.Warn("if this process is killed, its running calls are not recorded: %s", govern.Explain(err))
	}
	// A service that restarts must get the outbox back, so this process never holds it for long beside one.
	if !exists(g.home.Dir, settings.FileServiceLock) {
		g.drain.Go(func() { g.submit(ctx) })
	}
	return g
}

func (g *Governor) open() (err error) {
	names := []string{envNode, envDigest, envAgent, envKey, envOutbox}
	set := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return os.Getenv(name) == "" })
	named, _ := userhome.ForHook("guard") // a container may have no home folder
	user, _ := os.UserHomeDir()
	// An empty BIZRA_HOME must not hide the service.
	for _, dir := range []string{named, filepath.Join(user, ".bizra")} {
		if filepath.IsAbs(dir) && exists(dir, settings.FileConfig) {
			if len(set) > 0 && !slices.Equal(set, names[:1]) { // other commands use BIZRA_NODE too
				g.Warn("ignoring %s, because bizra is set up in %s", strings.Join(set, ", "), dir)
			}
			g.home, err = govern.Open(dir)
			return err
		}
	}

	if unset := slices.DeleteFunc(names, func(name string) bool { return slices.Contains(set, name) }); len(unset) > 0 {
		return fmt.Errorf("%w: run `bizra up`, or in a container set %s (see docs/reference/guard-protocol.md). "+
			"Then start the program again",
			errNotSetUp, strings.Join(unset, ", "))
	}
	if dir, _ := filepath.Abs(os.Getenv(envOutbox)); dir == named { // the next start would take it for a user's home
		return fmt.Errorf("%s is the place of a user's home: choose another folder", envOutbox)
	}

	key, err := pci.LoadKey(os.Getenv(envKey))
	if err != nil {
		return fmt.Errorf("%s: %w", envKey, err)
	}

	_, g.agent, _ = strings.Cut(os.Getenv(envAgent), ".")
	g.home, err = govern.OpenAlone(os.Getenv(envOutbox), strings.Split(os.Getenv(envNode), ","), os.Getenv(envDigest),
		os.Getenv(envAgent), key)
	return err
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
			g.Warn("records wait in %s until the region takes them: %v", g.home.Dir, err)
		}
		failing = err != nil
	}
	report(g.home.Drain(ctx, report))
}

// Warn writes a line for the user to the log.
func (g *Governor) Warn(format string, args ...any) {
	_, _ = fmt.Fprintf(g.log, "bizra: "+format+"\n", args...) // there is no other place to report to
}

// name returns the agent that signs for a program. It is never an agent CLI, whose record and quota are its own.
func (g *Governor) name(claimed string) string {
	if g.agent != "" {
		return g.agent
	}
	sameID := func(cli *agentcli.CLI) bool { return g.home.AgentID(cli.Agent) == g.home.AgentID(claimed) }
	if slices.ContainsFunc(agentcli.All(), sameID) {
		return claimed + "-sdk"
	}
	return claimed
}

// Before is [govern.Governor.Before].
func (g *Governor) Before(ctx context.Context, c *govern.Call) govern.Decision {
	own := *c
	err := g.fault
	if err == nil {
		own.Agent = g.name(c.Agent)
		err = g.ready(ctx, own.Agent)
	}
	if err != nil {
		return govern.Decision{
			Verdict: effect.Deny,
			Reason:  "bizra cannot judge this call, so it may not run. Tell the user: " + govern.Explain(err),
		}
	}

	return g.home.Before(ctx, &own)
}

// ready returns an error unless there is a key and room for the agent, and there are rules. The built-in rules may be
// weaker than a container's.
func (g *Governor) ready(ctx context.Context, agent string) error {
	if g.agent != "" && !g.hasRules.Load() {
		ctx, cancel := context.WithTimeout(ctx, rulesTimeout)
		defer cancel()
		if err := g.home.CheckPin(ctx); err != nil {
			return fmt.Errorf("the region has not sent its rules yet: check %s and %s, then try again (%w)",
				envNode, envDigest, err)
		}
		g.hasRules.Store(true)
	}
	return cmp.Or(g.home.AddAgent(agent), g.home.Outbox().RoomFor(agent))
}

// After is [govern.Governor.After], for a call that Before has allowed. It records the result even if the context has
// ended.
func (g *Governor) After(ctx context.Context, c *govern.Call, r govern.Result) error {
	if g.fault != nil {
		return g.fault
	}
	own := *c
	own.Agent = g.name(c.Agent)
	return g.home.After(context.WithoutCancel(ctx), &own, r)
}

// End is [govern.Governor.End]. It records the end even if the context has ended.
func (g *Governor) End(ctx context.Context, s govern.Session) error {
	if g.fault != nil {
		return nil //nolint:nilerr // no call has run
	}
	s.Agent = g.name(s.Agent)
	if g.home.AddAgent(s.Agent) != nil {
		s.Agent = "" // the limit on names holds here too
	}
	return g.home.End(context.WithoutCancel(ctx), s)
}

// Close submits the outbox, unless a service does, even if the context has ended. Call it after the last End.
// An error says how many records still wait; they are not lost.
func (g *Governor) Close(ctx context.Context) error {
	g.stop()
	g.drain.Wait()
	if g.owner != nil {
		defer g.owner.Close()
	}
	if g.fault != nil || autostart.Running(filepath.Join(g.home.Dir, settings.FileServiceLock)) != 0 {
		return nil // Open or Before has reported it
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()

	if _, err := g.home.Flush(ctx); err != nil {
		return fmt.Errorf("%w. They stay in %s, and the next start submits them", err, g.home.Dir)
	}
	return nil
}
