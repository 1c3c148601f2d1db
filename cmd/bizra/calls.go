package main

import (
	"context"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// calls is the source of `bizra log`: the calls of this machine or of a region.
type calls interface {
	calllog.Source
	Agents(ctx context.Context, q wire.ActivityQuery) ([]wire.AgentCalls, error)
	// Named finds a call by a name that a person typed.
	Named(ctx context.Context, name string) (*wire.Call, error)
}

// openCalls connects to the node that the user named. Without one, it returns the calls of this machine.
func (opts *clientOptions) openCalls(cmd *cobra.Command) (calls, error) {
	if !opts.wantsRegion() {
		return openLocalCalls()
	}
	region, err := opts.dial(cmd, readRetriesMax)
	if err != nil {
		return nil, err
	}
	return nodeCalls{region.Calls(opts.token)}, nil
}

// withCalls returns the RunE of a command that reads calls.
func (opts *clientOptions) withCalls(
	run func(cmd *cobra.Command, from calls, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		from, err := opts.openCalls(cmd)
		if err != nil {
			return err
		}
		return run(cmd, from, args)
	}
}

// regionOf returns a client for the region that has the proofs of the calls. It does not retry.
func (opts *clientOptions) regionOf(cmd *cobra.Command, from calls) (*client.Client, error) {
	if l, ok := from.(*calllog.Log); ok && !opts.wantsRegion() {
		return l.Governor.Connect(client.Config{
			RetriesMax:     noRetries,
			AttemptTimeout: reachTimeout,
			UserAgent:      userAgent(),
			Token:          os.Getenv(tokenVariable),
		}), nil
	}
	return opts.dial(cmd, 0)
}

// openLocalCalls returns the calls of this machine's agents.
func openLocalCalls() (*calllog.Log, error) {
	gov, err := govern.OpenDefault()
	if err != nil {
		return nil, err
	}
	return logOf(gov), nil
}

func logOf(gov *govern.Governor) *calllog.Log {
	return &calllog.Log{Governor: gov, UserAgent: userAgent(), ReaderToken: os.Getenv(tokenVariable)}
}

// nodeCalls are the calls of a region's agents.
type nodeCalls struct{ *client.Calls }

func (n nodeCalls) Named(ctx context.Context, name string) (*wire.Call, error) {
	c, err := n.Get(ctx, strings.TrimPrefix(name, calllog.EntryPrefix))
	return c, ifNotFound(err, "the region has no call %q: give the index of its entry, which `bizra log` shows", name)
}
