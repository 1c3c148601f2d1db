package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/activity"
	"github.com/bizra/bizra/activity/hooklog"
	"github.com/bizra/bizra/client"
	"github.com/bizra/bizra/hook"
	"github.com/bizra/bizra/node/home"
)

// calls is the source of `bizra log`: the calls of this machine or of a region.
type calls interface {
	List(ctx context.Context, q client.ActivityQuery) (*client.Activity, error)
	Agents(ctx context.Context, q client.ActivityQuery) ([]client.AgentCalls, error)
	// Named finds a call by a name that a person typed.
	Named(ctx context.Context, name string) (*client.Call, error)
	Close() error
}

// openCalls opens the index of this machine, or connects to a node if there is --node. If bizra is not set up for this
// user, it also uses $BIZRA_NODE.
func openCalls(cmd *cobra.Command) (calls, error) {
	if !cmd.Flags().Changed("node") {
		local, err := openLocalCalls(cmd.Context())
		if !errors.Is(err, errNotSetUp) || os.Getenv("BIZRA_NODE") == "" {
			return local, err
		}
	}
	c, err := dial(cmd, readRetriesMax)
	if err != nil {
		return nil, err
	}
	return nodeCalls{c.Calls(tokenOf(cmd))}, nil
}

// withCalls returns the RunE of a command that reads calls.
func withCalls(run func(cmd *cobra.Command, from calls, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		from, err := openCalls(cmd)
		if err != nil {
			return err
		}
		return errors.Join(run(cmd, from, args), from.Close())
	}
}

// localCalls are the calls of this machine's agents, with their folders and commands.
type localCalls struct {
	*activity.Index
	home *hook.Home
}

func openLocalCalls(ctx context.Context) (*localCalls, error) {
	h, err := openHome()
	if err != nil {
		return nil, err
	}
	x, err := activity.Open(ctx, filepath.Join(h.Dir, home.FileActivity))
	if err != nil {
		return nil, err
	}
	return &localCalls{x, h}, nil
}

// List lists the calls that a query selects.
func (l *localCalls) List(ctx context.Context, q client.ActivityQuery) (*client.Activity, error) {
	found, err := searchFresh(ctx, l, q, l.Index.List)
	if err == nil && slices.ContainsFunc(found.Calls, func(c client.Call) bool { return onlyInLedger(&c) }) {
		found, err = searchFresh(ctx, l, q, l.Index.List) // the call may have been made after the log was read
	}
	if err != nil {
		return nil, err
	}
	for i := range found.Calls {
		nameEntry(&found.Calls[i])
	}
	return found, nil
}

// Get returns a call by an id from [localCalls.List].
func (l *localCalls) Get(ctx context.Context, id string) (*client.Call, error) {
	c, err := l.Index.Get(ctx, strings.TrimPrefix(id, entryPrefix))
	if err == nil {
		nameEntry(c)
	}
	return c, err
}

const entryPrefix = "entry-"

// nameEntry renames a call whose id is the index of its entry, because `bizra log show 5` means the fifth newest call.
func nameEntry(c *client.Call) {
	if onlyInLedger(c) {
		c.ID = entryPrefix + c.ID
	}
}

func onlyInLedger(c *client.Call) bool {
	return c.Entry != nil && c.ID == strconv.FormatInt(*c.Entry, 10)
}

// Agents lists the agents whose calls a query selects.
func (l *localCalls) Agents(ctx context.Context, q client.ActivityQuery) ([]client.AgentCalls, error) {
	return searchFresh(ctx, l, q, l.Index.Agents)
}

// searchFresh updates the index from the log and then runs a query. If the index is damaged, it tries once more with a new one.
func searchFresh[T any](ctx context.Context, l *localCalls, q client.ActivityQuery, search func(context.Context, client.ActivityQuery) (T, error)) (found T, err error) {
	_ = l.home.ResolveRefused(ctx) // otherwise the log shows refused calls as waiting, until the end of the turn
	for range 2 {
		if err = hooklog.Read(ctx, l.Index, l.home); err == nil {
			found, err = search(ctx, q)
		}
		if !errors.Is(err, activity.ErrDamaged) {
			break
		}
	}
	return found, err
}

// Named implements [calls]. The name is an id from the log, an id for `bizra approve`, or a number: 1 is the newest call.
func (l *localCalls) Named(ctx context.Context, name string) (*client.Call, error) {
	q := client.ActivityQuery{Limit: client.PageItemsMax, Decision: client.CallWaiting}
	n, err := strconv.Atoi(name)
	if err == nil && n > 0 && n <= client.PageItemsMax {
		q = client.ActivityQuery{Limit: n}
	}
	a, err := l.List(ctx, q)
	if err != nil {
		return nil, err
	}
	if q.Limit == n && len(a.Calls) == n {
		return &a.Calls[n-1], nil
	}
	for _, c := range a.Calls {
		if c.Approve == name {
			return &c, nil
		}
	}
	c, err := l.Get(ctx, name)
	if errors.Is(err, activity.ErrNotFound) {
		// While a call waited, `bizra log` showed the id for its approval.
		waited, err := hooklog.Find(l.home, func(r *hook.Record) bool { return name != "" && r.Waiting == name })
		if waited != nil && err == nil {
			return l.Get(ctx, waited.ID)
		}
		return nil, cmp.Or(err, fmt.Errorf("the log has no call %q: `bizra log` lists the newest", name))
	}
	return c, err
}

// nodeCalls are the calls of a region's agents.
type nodeCalls struct{ *client.Calls }

func (n nodeCalls) Named(ctx context.Context, name string) (*client.Call, error) {
	c, err := n.Get(ctx, name)
	return c, ifNotFound(err, "the region has no call %q: give the index of its entry, which `bizra log` shows", name)
}

func (nodeCalls) Close() error { return nil }
